"""``stack team``: gives colleagues access to the cluster under their own names.

Each person has a personal token, which is a remote token (`stack.cli.access.remote_token`) that
stands for a person instead of a pipeline. The cluster stores nothing else about people.
"""

import os

import click

from stack.cli.access.token import expiry, validity
from stack.console.command_context import pass_client, print_warnings
from stack.console.confirmation import read_secret
from stack.console.option_groups import repeated_option
from stack.console.output.rows import table_columns
from stack.console.output.tables import Listing, age, list_options
from stack.console.remembered_manager import FollowingClient
from stack.console.terminal import one_line, say
from stack.engine.client import EngineClient
from stack.engine.endpoint import remembered_host
from stack.engine.own_cluster import IN_HELPER, cluster_file, known_managers, remember_cluster
from stack.engine.payloads import Json
from stack.engine.personal_token import erase_token, helper_program, store_token
from stack.engine_api.well_known import PAGE_HEADER, PERSON, PERSONAL
from stack.errors import StackError, UsageError
from stack.help_layout import RemedyOption
lazy from stack.cli.access.remote_token import hand_out  # slow to import

_COLUMNS = table_columns("Name", "Access", "Added", "Expires")


@click.group()
def team() -> None:
    """Give colleagues access to the cluster, and take it away.

    Each person gets a personal token, and needs no SSH login. The audit log and 'stack history'
    show the person's name.
    """


@team.command(
    "add",
    epilog="""\b
Examples:
  stack team add alice                          may change everything
  stack team add bob --read-only --expires 90d  may only look
""",
)
@click.argument("name")
@click.option(
    "--read-only",
    is_flag=True,
    help="Let the person see all objects and logs, but change nothing, and read no values of "
    "variables, secrets, keys or backups.",
)
@click.option(
    "--expires", metavar="TIME", help="Validity, such as 90d or 12h. Default: does not expire."
)
@repeated_option("--address HOST", "Public name or address of a manager. Repeatable.", "addresses")
@pass_client
def add(
    client: EngineClient,
    name: str,
    *,
    read_only: bool,
    expires: str | None,
    addresses: tuple[str, ...],
) -> None:
    """Give a person access, and print their token. It cannot be shown again.

    Without --read-only the person is an administrator, which amounts to root on every node. The
    managers then listen on TCP port 2372, which is opened in their firewalls.
    """
    request: Json = {
        "Name": name,
        "Allow": [PERSONAL],
        "ReadOnly": read_only,
        "Remote": True,
        "Addresses": addresses,
    }
    if expires is not None:
        request["Until"] = expiry(expires, client)
    made = client.create_token(request)
    if not read_only:
        risk = "can read all secrets and start any container, which amounts to root on every node"
        print_warnings([f"{name} {risk}"])
    hand_out(client, made)


@team.command("login")
@click.option(
    "--plain-file",
    cls=RemedyOption,
    is_flag=True,
    help="Store the token unencrypted, in a file that only you can read.",
)
def login(*, plain_file: bool) -> None:
    """Connect this machine to a cluster with your personal token.

    You are asked for the token, unless it is in STACK_TOKEN or on standard input. Docker's
    credential helper stores it. The login replaces the cluster that this machine has used so far.
    """
    place = cluster_file(os.environ) if plain_file else helper_program(os.environ)
    if not place:
        raise UsageError(
            "no credential helper can store the token: name one as credsStore in Docker's"
            " config.json, or pass --plain-file, or skip the login and set STACK_TOKEN"
        )
    text = read_secret(None, "STACK_TOKEN", "Personal token").strip()
    if "@" not in text:
        raise UsageError("invalid personal token: use the whole line that 'stack team add' printed")
    with FollowingClient.at(None, text) as client:
        session = client.request("GET", "/ui/session", headers={PAGE_HEADER: "1"})
        url = client.endpoint.url
    if not session["Name"].startswith(PERSON):
        raise UsageError(
            "this is a deploy token: set it in STACK_TOKEN, or ask for 'stack team add NAME'"
        )
    if not plain_file:
        store_token(text, os.environ)
    remember_cluster(url, os.environ, token=text if plain_file else IN_HELPER)
    name = one_line(session["Name"].removeprefix(PERSON))
    access = "full" if session["CanWrite"] else "read-only"
    say(f"Logged in as {name}, with {access} access. The token is in {place}.")
    if not remembered_host(None, os.environ):
        problem = "DOCKER_HOST, DOCKER_CONTEXT or this host's stackd takes precedence"
        print_warnings([f"{problem} over the login: unset it, or set the token in STACK_TOKEN"])


@team.command("logout")
def logout() -> None:
    """Delete your personal token from this machine. It stays valid until 'stack team rm'."""
    has_login = bool(known_managers(os.environ, in_any_context=True).token)
    if has_login:
        remember_cluster("", os.environ)
    was_in_helper = erase_token(os.environ)
    say("Logged out." if has_login or was_in_helper else "You are not logged in.")


@team.command("ls")
@list_options
@pass_client
def ls(client: EngineClient, *, listing: Listing) -> None:
    """List the people who have a personal token.

    Those who have an SSH login or a client certificate are not known to the cluster.
    """
    people = _people(client)
    if listing.form == "json":
        listing.show(people, _COLUMNS, "Name")
        return
    now_s = client.now_s()
    rows = [
        {
            "Name": person["Name"],
            "Access": "read-only" if person["ReadOnly"] else "full",
            "Added": age(person["CreatedAt"], now_s),
            "Expires": validity(person),
        }
        for person in people
    ]
    listing.show(rows, _COLUMNS, "Name")


@team.command("rm")
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@click.option(
    "--tokens",
    "with_tokens",
    is_flag=True,
    help="Also remove the tokens that they have created or last rotated. Pipelines that use these "
    "stop working.",
)
@pass_client
def rm(client: EngineClient, names: tuple[str, ...], *, with_tokens: bool) -> None:
    """Take access away, on all managers at once. Open connections end within seconds.

    The command names the tokens that a person has created or last rotated, and so may still have.
    """
    people = {person["Name"]: person for person in _people(client)}
    for name in dict.fromkeys(names):
        if name in people:
            _remove_person(client, people[name], with_tokens=with_tokens)
    if unknown := [name for name in names if name not in people]:
        raise StackError(f"not in the team: {', '.join(unknown)}: see 'stack team ls'")


def _remove_person(client: EngineClient, person: Json, *, with_tokens: bool) -> None:
    """Remove a person, and name or remove the tokens whose secrets they have seen."""
    name = person["Name"]
    others = [token for token in client.tokens() if not token.get("Personal")]
    issued = [token for token in others if token["IssuedBy"] == f"{PERSON}{name}"]
    if with_tokens:  # first, so that the command can be repeated, and people can remove themselves
        for token in issued:
            client.remove_token(token["ID"])
            say(f"Removed token {token['Name']}", err=True)
    client.remove_token(person["ID"])
    say(name)
    warnings = []
    if issued and not with_tokens:
        listed = [token["Name"] for token in issued]
        warnings.append(
            f"{name} may still have the tokens {', '.join(listed)}: replace each with"
            f" `stack token rotate NAME`, or run `stack token rm {' '.join(listed)}`"
        )
    if not person["ReadOnly"]:
        warnings.append(f"{name} still knows the secrets and join tokens that they have read")
        if unrecorded := [token["Name"] for token in others if not token["IssuedBy"]]:
            warnings.append(
                f"it is not recorded who made the tokens {', '.join(unrecorded)}:"
                f" if {name} may have one, replace it with `stack token rotate NAME`"
            )
    print_warnings(warnings)


def _people(client: EngineClient) -> list[Json]:
    return [token for token in client.tokens() if token.get("Personal")]
