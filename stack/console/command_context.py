"""Connects commands to the API, and has small things that many commands share.

These are the clock, the parsing of KEY=VALUE options, and the printing of warnings.

A remote token is a deploy token that includes the managers' addresses. The remembered cluster is
the default that ``stack node add`` or ``stack cluster use`` has stored on this machine.
"""

import functools
import os
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any
lazy from shlex import join

import click

from stack.console.terminal import YELLOW, one_line, paint, say
from stack.engine_api.docker_phrases import NO_MANAGER, OF_WORKERS
from stack.errors import EngineUnreachable, NotFound, StackError, Unavailable, UsageError
lazy from stack.console.files import read_text  # `stack --help` needs no lazy module
lazy from stack.console.remembered_manager import FollowingClient
lazy from stack.engine.client import EngineClient
lazy from stack.engine.endpoint import (
    GET_A_CLUSTER,
    FollowedContext,
    add_context_note,
    followed_context,
    remembered_host,
)
lazy from stack.engine.own_cluster import cluster_file, known_managers, later_context, own_cluster
lazy from stack.engine_api.losses import OF_DATA, Consent

ARGUMENTS = "stack.arguments"
"""The key in click's `meta` for the command line after the program's name."""

ACCEPTED_NAMES = "stack.accepted_names"
PROTECTS_DATA = "stack.protects_data"
"""The keys for the values of the options in `stack.console.consent`."""

_IS_REMOTE = "stack.has_remote_token"
"""The key in click's `meta` that says whether the command connects with a remote token."""

_IS_PERSONAL = "stack.has_personal_token"
"""The key that says whether that token is the one which ``stack team login`` has stored."""

_HAS_NOTED_CONTEXT = "stack.has_noted_context"
"""The key that keeps a command with several clients from repeating its note about the context."""

_CLIENT = "stack.client"
"""The key in click's `meta` for the client that `api_client` has returned last."""


def api_client(ctx: click.Context) -> EngineClient:
    """Connect to the API that the user has chosen; the command closes the client.

    `stack.engine.endpoint` finds the API's address.
    """
    client = new_client(ctx)
    ctx.call_on_close(client.close)
    ctx.meta[_CLIENT] = client
    return client


def consent_of(ctx: click.Context) -> Consent:
    """Return the losses that the running command accepts."""
    names = frozenset(ctx.meta.get(ACCEPTED_NAMES, ()))
    return Consent(names, OF_DATA if ctx.meta.get(PROTECTS_DATA) is False else frozenset())


def command_with(options: str) -> str:
    """Return the running command with more options, which are quoted for a shell already."""
    arguments: list[str] = click.get_current_context().meta[ARGUMENTS]
    end = arguments.index("--") if "--" in arguments else len(arguments)
    parts = ("stack", join(arguments[:end]), options, join(arguments[end:]))
    return " ".join(filter(None, parts))


def cluster_in_use() -> str:
    """Name the cluster of the running command by a node and its address; "" if it has none."""
    ctx = click.get_current_context()
    client: EngineClient | None = ctx.meta.get(_CLIENT)
    if client is None:
        return ""
    node = ""
    with suppress(StackError):  # then the address has to suffice
        node = client.info().get("Name", "")
    address = client.endpoint.url
    return f"{node} ({address})" if node else address


def why_cluster_is_used() -> str:
    """Name the setting that has chosen the cluster of the running command."""
    ctx = click.get_current_context()
    if given_host(ctx) is not None:
        return "chosen by -H"
    if ctx.meta.get(_IS_REMOTE) and not ctx.meta.get(_IS_PERSONAL):
        return "named by the token"
    if remembered_host(None, os.environ, given_context(ctx)):
        return f"saved in {cluster_file(os.environ)}"
    if context := context_of(ctx):
        return f"chosen by Docker's {context}"
    if os.environ.get("DOCKER_HOST"):
        return "chosen by DOCKER_HOST"
    return "the default on this machine"


def pass_client(command: Callable[..., Any]) -> Callable[..., Any]:
    """Pass the API client that `api_client` returns as the first argument."""

    @click.pass_context
    @functools.wraps(command)
    def run(ctx: click.Context, *arguments: Any, **options: Any) -> Any:
        return command(api_client(ctx), *arguments, **options)

    return run


def new_client(ctx: click.Context) -> EngineClient:
    """Like `api_client`, but the caller closes the client."""
    file = ctx.find_root().params.get("token_file")
    token = ""
    if file:
        token = read_text(file).strip() or "-"  # an empty file is an invalid token, not none
    host = given_host(ctx)
    context = given_context(ctx)
    client = EngineClient.at(host, token, context)
    ctx.meta[_IS_REMOTE] = bool(client.endpoint.managers)
    ctx.meta[_IS_PERSONAL] = client.endpoint.is_personal
    follows = ctx.meta[_IS_REMOTE] or remembered_host(host, os.environ, context)
    if follows and not ctx.resilient_parsing:  # a completion has no time for a second manager
        if ctx.meta[_IS_PERSONAL] or not ctx.meta[_IS_REMOTE]:
            _note_ignored_context(ctx, client.endpoint.url)
        client = FollowingClient(client.endpoint)
    client.consent = consent_of(ctx)
    return client


def _note_ignored_context(ctx: click.Context, url: str) -> None:
    """Name the remembered cluster once, if ``docker context use`` may have meant to leave it."""
    context = later_context(os.environ)
    if not context or ctx.meta.get(_HAS_NOTED_CONTEXT):
        return
    ctx.meta[_HAS_NOTED_CONTEXT] = True
    choice = "stack team login" if ctx.meta[_IS_PERSONAL] else f"stack cluster use {url}"
    note = (
        f"this goes to the saved cluster, {url}, although Docker's context has changed: begin with"
        f" 'stack --context {context}' for that context, or run '{choice}' to end this note"
    )
    say(f"note: {one_line(note)}", err=True)


def given_host(ctx: click.Context) -> str | None:
    """The value of -H, or None."""
    return ctx.find_root().params.get("host")


def given_context(ctx: click.Context) -> str:
    """The value of --context, or ""."""
    return ctx.find_root().params.get("context") or ""


def context_of(ctx: click.Context) -> FollowedContext | None:
    """The context of Docker's client that decides where a command connects, if any does."""
    if remembered_host(given_host(ctx), os.environ, given_context(ctx)):
        return None
    return followed_context(given_host(ctx), os.environ, given_context(ctx))


def add_server_notes(error: StackError, ctx: click.Context) -> None:
    """Add notes to an error that may come from asking the wrong server.

    They say why this server was asked (a remote token, a Docker context or the remembered cluster),
    and they name the managers if it is a worker.
    """
    if error.code == "managers-expired":  # the right server has answered
        return
    if isinstance(error, Unavailable) and OF_WORKERS in str(error):
        _add_managers(error, ctx)
    if ctx.meta.get(_IS_PERSONAL) and isinstance(error, EngineUnreachable):
        error.add_note(
            "Check that firewalls let the port through, and ask an administrator whether"
            " `stack team ls` still lists you"
        )
    elif ctx.meta.get(_IS_REMOTE) and isinstance(error, EngineUnreachable):
        error.add_note(
            "The token names these managers: check that firewalls let the port through, and that"
            " `stack token ls` lists the token; `stack token rotate NAME` prints a current one"
        )
    if ctx.meta.get(_IS_REMOTE) or not isinstance(
        error, EngineUnreachable | NotFound | Unavailable
    ):
        return
    followed = context_of(ctx)
    add_context_note(error, followed)
    is_remembered = remembered_host(given_host(ctx), os.environ, given_context(ctx))
    if is_remembered and (isinstance(error, EngineUnreachable) or NO_MANAGER in str(error)):
        error.add_note(
            f"{cluster_file(os.environ)} names the managers: if another host manages the cluster"
            " now, run `stack cluster use USER@HOST`; if the cluster is gone, remove the file"
        )
    if followed is not None and followed.is_current:
        _add_hidden_cluster(error)
    if not is_remembered and NO_MANAGER in str(error) and OF_WORKERS not in str(error):
        error.add_note(f"No cluster was found there: {GET_A_CLUSTER}")


def _add_hidden_cluster(error: StackError) -> None:
    """Name the remembered cluster in a note, if the current context has taken its place."""
    with suppress(UsageError):  # the first error says enough
        saved = known_managers(os.environ, in_any_context=True).last_used
        if saved and not own_cluster(os.environ):
            error.add_note(f"`docker context use default` returns to the saved cluster, {saved}")


def _add_managers(error: StackError, ctx: click.Context) -> None:
    """Ask a worker for the managers' addresses, and add them to `error` as a note."""
    try:
        with new_client(ctx) as client:
            swarm = client.info().get("Swarm") or {}
            has_stack = client.is_stackd()  # an address with ssh:// needs our program there
    except StackError:  # the first error says enough
        return
    managers = swarm.get("RemoteManagers") or ()
    hosts = sorted(one["Addr"].rpartition(":")[0] for one in managers)
    if hosts:
        note = f"The managers are {', '.join(hosts)}: run the command there"
        if has_stack:
            note += f", or from here with an SSH login: stack -H ssh://root@{hosts[0]} ls"
        error.add_note(note)


def now_s() -> float:
    """This machine's Unix time, for what it writes itself; see `EngineClient.now_s`."""
    return time.time()  # noqa: TID251 (the only clock of the command line)


def pairs(option: str, texts: Sequence[str]) -> dict[str, str]:
    """Convert the values of an option, each KEY=VALUE or only KEY."""
    for text in texts:
        if text[:1] in ("", "="):
            raise UsageError(f"invalid {option} {text!r}: expected KEY=VALUE")
    parts = (text.partition("=") for text in texts)
    return {key: value for key, _, value in parts}


def print_warnings(warnings: Iterable[object]) -> None:
    """Print warnings to standard error, each once."""
    for warning in dict.fromkeys(str(warning) for warning in warnings):
        say(f"{paint('warning:', YELLOW, err=True)} {one_line(warning)}", err=True)
