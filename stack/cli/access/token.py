"""``stack token``: manages deploy tokens, which may deploy certain stacks or only read."""

from collections.abc import Iterable
from urllib.parse import quote

import click

from stack.compose.quantities import size_bytes
from stack.console.command_context import pass_client, print_warnings
from stack.console.duration_type import require_unit
from stack.console.option_groups import repeated_option
from stack.console.output.rows import table_columns
from stack.console.output.tables import Listing, age, date_and_time, list_options
from stack.console.project import ProjectOptions, source_options
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.durations import option_s
from stack.engine_api.previews import LONGEST_LIFETIME_S, PREVIEWS_ONLY, lifetime_text
from stack.errors import UsageError
from stack.help_layout import SectionedCommand
lazy from stack.cli.access.remote_token import hand_out  # slow to import
lazy from stack.cli.access.token_project import lines_that_need, planned_stack  # slow to import
lazy from stack.translate.stack_spec import StackSpec

_COLUMNS = table_columns(
    "Name", "Stacks", "Allow", "Networks", "Created", "Expires", "Remote", "IssuedBy=ISSUED BY"
)
_ROOT = "gives root access to every node to anyone who has the token"
_RISKS = {
    "privileged": _ROOT,
    "host-binds": _ROOT,
    "devices": _ROOT,
    "capabilities": _ROOT,
    "host-namespaces": "gives access to local services and processes of the nodes; with another "
    "permission, or a service that trusts local clients, this is root access to every node",
    "unconfined": "removes the confinement of containers: with a kernel vulnerability, or a "
    "permissive runtime, this is root access to every node",
    "volumes": "gives access to the named volumes of all other stacks",
    "log-drivers": "lets the nodes send data to any address, by the options of a log driver",
    "ports": "can occupy the ports of the nodes' own services",
    "port=22": "can occupy the port of the nodes' SSH",
    "exec": "lets it enter, change and restart the running containers of its stacks",
}
"""The risk of each wide value of --allow, and of one narrow one."""


@click.group()
def token() -> None:
    """Manage deploy tokens.

    A token may deploy, update, roll back, remove and inspect the stacks that it names. It has no
    access to the nodes, to other stacks, or to the rest of the cluster. A read-only token sees the
    whole cluster and changes nothing.
    """


@token.command(
    "create",
    cls=SectionedCommand,
    sections={
        "Options": ("--stack --remote --compose-file --expires --read-only --address"),
        "More permissions": "--allow --network",
        "Previews (temporary stacks)": "--previews --max-* --default-memory",
        "Compose files": "--env-file --profile --project-directory",
    },
)
@click.argument("name")
@repeated_option(
    "--stack NAME", "Stack that it may deploy; '*' matches any characters. Repeatable.", "stacks"
)
@click.option(
    "--remote",
    is_flag=True,
    help="Include the managers' addresses and key fingerprint, so that STACK_TOKEN is all that a "
    "pipeline needs. Managers then listen on TCP port 2372, which is opened in their firewalls.",
)
@repeated_option(
    "--address HOST", "With --remote: public name or address of a manager. Repeatable.", "addresses"
)
@click.option(
    "--read-only",
    is_flag=True,
    help="Give read-only access to the whole cluster instead. Values of variables and contents of "
    "configs are hidden.",
)
@click.option(
    "--expires", metavar="TIME", help="Validity, such as 90d or 12h. Default: does not expire."
)
@repeated_option(
    "--allow PERMISSION",
    "Grant an extra permission: port=NUMBER or ports, volume=NAME or volumes, capability=IPC_LOCK, "
    "capability=SYS_NICE, log-drivers, exec (run commands in containers), "
    "http=DOMAIN (use a domain in the reverse proxy; '*.DOMAIN' for subdomains) or "
    "data-from=STACK (fill previews from that stack's backups). privileged, "
    "host-binds, devices and capabilities each give root access to every node; host-namespaces and "
    "unconfined come close to that. workers-only keeps the token's tasks off the managers. "
    "Repeatable.",
    "allow",
)
@repeated_option("--network NAME", "External network that it may use. Repeatable.", "networks")
@click.option(
    "--previews",
    is_flag=True,
    help="Let it touch only previews, also where --stack matches other stacks.",
)
@click.option(
    "--max-previews",
    type=click.IntRange(min=1),
    metavar="N",
    help="With --previews: how many it may have at a time. Default: 10.",
)
@click.option(
    "--max-memory",
    metavar="SIZE",
    help="With --previews: the sum of the memory limits in all its previews. Default: 8g.",
)
@click.option(
    "--default-memory",
    metavar="SIZE",
    help="With --previews: the memory limit of a service that has none. Default: 512m.",
)
@click.option(
    "--max-expiry",
    metavar="TIME",
    help="With --previews: the longest --expires that it may deploy with. Default: 7d.",
)
@source_options
@pass_client
def create(  # noqa: PLR0913 (one for each option)
    client: EngineClient,
    name: str,
    *,
    stacks: tuple[str, ...],
    read_only: bool,
    expires: str | None,
    allow: tuple[str, ...],
    networks: tuple[str, ...],
    remote: bool,
    addresses: tuple[str, ...],
    previews: bool,
    max_previews: int | None,
    max_memory: str | None,
    default_memory: str | None,
    max_expiry: str | None,
    project: ProjectOptions,
) -> None:
    """Create a token and print it. It cannot be shown again.

    It needs --stack or --read-only. If you pass -c, it reads that compose file and grants the
    permissions and networks that the file needs. Store it where only its job can read it.
    """
    if addresses and not remote:
        raise UsageError("--address needs --remote")
    has_grants = bool(stacks or allow or networks or project.files)
    if read_only and has_grants:
        raise UsageError("--read-only: cannot be combined with --stack, --allow, --network or -c")
    if not (read_only or stacks):
        raise UsageError(
            "missing option --stack: name the stack that the token may deploy, or give --read-only"
        )
    request: Json = {"Name": name, "Stacks": stacks, "Allow": allow, "Networks": networks}
    if read_only:
        request["ReadOnly"] = True
    limits = _preview_limits(max_previews, max_memory, default_memory, max_expiry)
    reaches_others = bool(read_only or networks or project.files or "volumes" in allow)
    _check_preview_options(limits, previews=previews, reaches_others=reaches_others)
    if previews:
        request |= {"Allow": (*allow, PREVIEWS_ONLY), "Previews": limits}
    if remote:
        request |= {"Remote": True, "Addresses": addresses}
    wanted = _planned(client, project, stacks[0]) if project.files else None
    if wanted is not None:
        request |= {"Services": wanted.services, "Networks": networks + wanted.external_networks}
    if expires is not None:
        request["Until"] = expiry(expires, client)
    made = client.create_token(request)
    if project.files:
        allow = made["Allow"]
        say(f"Granted: {_as_options(made)}", err=True)
    _warn_of_risks(allow, made, wanted)
    _print_token(client, made)


@token.command("grant", cls=SectionedCommand)
@click.argument("name")
@repeated_option("--stack NAME", "Another stack that it may deploy. Repeatable.", "stacks")
@repeated_option("--allow PERMISSION", "As for 'stack token create'. Repeatable.", "allow")
@repeated_option("--network NAME", "External network that it may use. Repeatable.", "networks")
@source_options
@pass_client
def grant(
    client: EngineClient,
    name: str,
    *,
    stacks: tuple[str, ...],
    allow: tuple[str, ...],
    networks: tuple[str, ...],
    project: ProjectOptions,
) -> None:
    """Give a deploy token more rights. The pipeline keeps its secret.

    If you pass -c, it grants the permissions and networks that the compose file needs.
    'stack token revoke' takes rights away.
    """
    if not (stacks or allow or networks or project.files):
        raise UsageError("nothing to grant: pass --stack, --allow, --network or -c")
    path = f"/stackyard/tokens/{quote(name, safe='')}"
    before = client.request("GET", path)
    request: Json = {"Stacks": stacks, "Allow": allow, "Networks": networks}
    patterns = [*stacks, *before["Stacks"]]
    wanted = _planned(client, project, patterns[0]) if project.files and patterns else None
    if wanted is not None:
        request |= {"Services": wanted.services, "Networks": networks + wanted.external_networks}
    after = client.request("POST", f"{path}/grant", body=request)
    say(f"Granted: {_as_options(after)}")
    added = [word for word in after["Allow"] if word not in before["Allow"]]
    _warn_of_risks(added, after, wanted)


@token.command("revoke")
@click.argument("name")
@repeated_option("--stack NAME", "Stack that it may no longer deploy. Repeatable.", "stacks")
@repeated_option(
    "--allow PERMISSION",
    "Permission to take away, as 'stack token ls' shows it. Repeatable.",
    "allow",
)
@repeated_option("--network NAME", "Network that it may no longer use. Repeatable.", "networks")
@pass_client
def revoke(
    client: EngineClient,
    name: str,
    *,
    stacks: tuple[str, ...],
    allow: tuple[str, ...],
    networks: tuple[str, ...],
) -> None:
    """Take some rights from a deploy token. The pipeline keeps its secret.

    Services that use these rights keep running, but the token can no longer change them.
    """
    if not (stacks or allow or networks):
        raise UsageError(
            "nothing to revoke: pass --stack, --allow or --network, or remove the whole token with "
            "`stack token rm`"
        )
    path = f"/stackyard/tokens/{quote(name, safe='')}"
    request: Json = {"Stacks": stacks, "Allow": allow, "Networks": networks}
    after = client.request("POST", f"{path}/revoke", body=request)
    say(f"Still granted: {_as_options(after)}")


@token.command("ls")
@list_options
@pass_client
def ls(client: EngineClient, *, listing: Listing) -> None:
    """List deploy tokens, without the tokens themselves."""
    found = client.tokens()
    if listing.form == "json":
        listing.show(found, _COLUMNS, "Name")
        return
    now_s = client.now_s()
    rows = [
        {
            "Name": one["Name"],
            "Stacks": _scope(one),
            "Allow": "" if one.get("ReadOnly") else _permissions(one),
            "Networks": ", ".join(one["Networks"]),
            "Created": age(one["CreatedAt"], now_s),
            "Expires": validity(one),
            "Remote": "yes" if one.get("Fingerprint") else "",
            "IssuedBy": one.get("IssuedBy", ""),
        }
        for one in found
    ]
    listing.show(rows, _COLUMNS, "Name")


@token.command("rotate")
@click.argument("name")
@click.option("--expires", metavar="TIME", help="New validity from now. Default: unchanged.")
@pass_client
def rotate(client: EngineClient, name: str, *, expires: str | None) -> None:
    """Replace a deploy token and print the new one. The old one is invalid at once."""
    request: Json = {} if expires is None else {"Until": expiry(expires, client)}
    _print_token(client, client.rotate_token(name, request))


@token.command("confirm")
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@pass_client
def confirm(client: EngineClient, names: tuple[str, ...]) -> None:
    """Enable disabled tokens.

    Restoring a cluster from a backup disables all tokens. Do not enable those that were removed or
    rotated after the backup: remove them instead.
    """
    for name in names:
        client.confirm_token(name)
        say(name)


@token.command("rm")
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@pass_client
def rm(client: EngineClient, names: tuple[str, ...]) -> None:
    """Remove deploy tokens. They are invalid at once."""
    for name in names:
        client.remove_token(name)
        say(name)


def _planned(client: EngineClient, project: ProjectOptions, pattern: str) -> StackSpec:
    """Return the stack that a token with this pattern would deploy from a project."""
    matching_name = pattern.replace("*", "x")  # any name that the pattern allows will do
    return planned_stack(client, project, matching_name)


def _as_options(listed: Json) -> str:
    """Return the rights of a token as the options that grant them."""
    grants = [f"--stack {stack}" for stack in listed["Stacks"]]
    grants += [f"--allow {permission}" for permission in listed["Allow"]]
    grants += [f"--network {network}" for network in listed["Networks"]]
    return " ".join(grants)


def _warn_of_risks(permissions: Iterable[str], response: Json, wanted: StackSpec | None) -> None:
    """Print the risk of each permission, and below it the lines of the project that need it."""
    for word in permissions:
        if word not in _RISKS:
            continue
        print_warnings([f"--allow {word} {_RISKS[word]}"])
        if wanted is not None:
            for line in lines_that_need(word, response, wanted):
                say(f"  needed by {line}", err=True)


def _preview_limits(
    count: int | None, memory: str | None, default_memory: str | None, max_expiry: str | None
) -> Json:
    """Return those limits of a token for previews that the options give."""
    limits: Json = {} if count is None else {"MaxCount": count}
    if memory is not None:
        limits["MaxMemory"] = _size("--max-memory", memory)
    if default_memory is not None:
        limits["DefaultMemory"] = _size("--default-memory", default_memory)
    if max_expiry is not None:
        lifetime_s = _seconds("--max-expiry", max_expiry)
        if lifetime_s > LONGEST_LIFETIME_S:
            longest = lifetime_text(LONGEST_LIFETIME_S)
            raise UsageError(
                f"invalid --max-expiry {max_expiry!r}: a preview lives {longest} at most"
            )
        limits["MaxLifetime"] = lifetime_s * 10**9
    return limits


def _check_preview_options(limits: Json, *, previews: bool, reaches_others: bool) -> None:
    if limits and not previews:
        raise UsageError(
            "--max-previews, --max-memory, --default-memory and --max-expiry need --previews"
        )
    if previews and reaches_others:
        raise UsageError(
            "--previews: cannot be combined with --read-only, --network, --allow volumes or -c"
        )


def _size(option: str, text: str) -> int:
    try:
        return size_bytes(text)
    except ValueError as error:
        raise UsageError(f"{option}: {error}") from None


def _scope(listed: Json) -> str:
    """Return the stacks of a token, or what it has in their place."""
    if listed.get("Personal"):
        return "(personal, read-only)" if listed["ReadOnly"] else "(personal)"
    return "(read-only)" if listed.get("ReadOnly") else ", ".join(listed["Stacks"])


def _permissions(listed: Json) -> str:
    """Return the permissions of a token, and the limits of its previews."""
    words = list(listed["Allow"])
    if limits := listed.get("Previews"):
        lifetime = lifetime_text(limits["MaxLifetime"] // 10**9)
        words.append(f"{limits['MaxCount']} previews, {limits['MaxMemory'] >> 20} MiB, {lifetime}")
    return ", ".join(words)


def validity(listed: Json) -> str:
    """Return when a token expires, or "never" or "disabled"."""
    if listed.get("Disabled"):
        return "disabled"
    return date_and_time(listed["ExpiresAt"]) or "never"


def _print_token(client: EngineClient, made: Json) -> None:
    if made.get("Fingerprint"):
        hand_out(client, made)
    else:
        say(made["Token"])


def expiry(duration: str, client: EngineClient) -> int:
    """The server's Unix time at the end of a duration from now."""
    lifetime_s = _seconds("--expires", duration)
    return int(client.now_s()) + lifetime_s


def _seconds(option: str, duration: str) -> int:
    """Read a lifetime of at least one second; the managers check its upper limit."""
    invalid = UsageError(f"invalid {option} {duration!r}: write it like 90d, 12h or 30m")
    try:
        seconds = int(option_s(duration))
    except ValueError, OverflowError:
        raise invalid from None
    if seconds < 1:
        raise invalid
    require_unit(option, duration)
    return seconds
