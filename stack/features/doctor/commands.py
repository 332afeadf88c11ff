"""``stack cluster doctor``: has all nodes diagnose problems, and prints their findings."""

import contextlib
from collections.abc import Iterator
from functools import partial
from urllib.parse import quote

import click

from stack.console.command_context import pass_client
from stack.console.option_groups import text_option
from stack.console.output.rows import table_columns
from stack.console.output.tables import Listing, list_options
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import node_name
from stack.engine_api.repetitions import joined_findings
from stack.engine_api.well_known import (
    DEFAULT_ENCRYPTION_PORT,
    ENCRYPT_LABEL,
    ENCRYPTION_PORT_LABEL,
)
from stack.engine_api.wording import counted, name_some
from stack.errors import StackError

_OF_CLUSTER = {"scope": ["swarm"]}
_COLUMNS = table_columns("Severity", "Check", "Node", "Text=FINDING", "Remedy")
_LOSS_COLUMNS = table_columns("Kind", "Name", "Outcome", "Text=WHAT HAPPENS", "Command")


@click.command()
@click.option("--strict", is_flag=True, help="Exit with 1 for warnings too.")
@text_option("--if-lost NODE", "Only say what would happen if this node died now.")
@list_options
@pass_client
def doctor(client: EngineClient, *, strict: bool, if_lost: str, listing: Listing) -> None:
    """Diagnose problems on all nodes and between them.

    Takes a few seconds. Checks nodes, managers, engines, disks, memory, services, cron jobs,
    volumes, backups, registry logins, certificates, tokens, releases, due reboots, clocks, ports
    (2377, 2378, 4788, 4789), MTUs, firewalls and networks, and says which networks are encrypted.

    Without a leader, and on a locked manager, only the managers are checked.

    With --if-lost, nothing is checked on the nodes. It is then an error if the loss would stop a
    service, cost the managers their majority, or destroy data that has no backup.

    Exit codes: 0 no errors; 1 errors found, or the cluster cannot be reached.
    """
    if if_lost:
        _show_loss(client, if_lost, listing, is_strict=strict)
        return
    found = client.diagnose()
    is_for_people = listing.form == "table" and not listing.quiet
    problems = [one for one in found if one["Severity"] != "note"]
    if is_for_people and found:
        listing.show(joined_findings(found), _COLUMNS, "Node", sentences=2)
    elif not is_for_people:
        listing.show(problems if listing.quiet else found, _COLUMNS, "Node", sentences=2)
    affects_visitors = any(one.get("AffectsVisitors") for one in found)
    if is_for_people and not (problems or affects_visitors):
        say("No problems found.")
    # The summary needs the cluster's state, which managers with a problem may not provide.
    if is_for_people and not any(one["Check"] == "managers" for one in found):
        reads = (partial(client.networks, _OF_CLUSTER), client.info, client.nodes)
        with contextlib.suppress(StackError), client.reading_ahead(*reads):
            for line in encryption_summary(client):
                say(line)
    failures = problems if strict else [one for one in problems if one["Severity"] == "error"]
    if failures:
        raise StackError(f"{counted(len(failures), 'problem' if strict else 'error')} found")


def _show_loss(client: EngineClient, node: str, listing: Listing, *, is_strict: bool) -> None:
    answer = client.request("GET", f"/stackyard/nodes/{quote(node, safe='')}/loss")
    effects = answer["Effects"]
    problems = [one for one in effects if one["Severity"] != "note"]
    listing.show(problems if listing.quiet else effects, _LOSS_COLUMNS, "Name", sentences=2)
    failures = problems if is_strict else [one for one in problems if one["Severity"] == "error"]
    if failures:
        names = _named([one["Name"] for one in failures])
        raise StackError(f"the loss of {answer['Node']} affects {names}")


_MAX_NAMED = 10


def encryption_summary(client: EngineClient) -> Iterator[str]:
    """Yield lines about the encrypted networks and each node's WireGuard; none if all are plain."""
    networks = client.networks(_OF_CLUSTER)
    encrypted = [one["Name"] for one in networks if one.get("Encryption")]
    if not encrypted:
        return
    labels = (client.info()["Swarm"].get("Cluster") or {}).get("Spec", {}).get("Labels") or {}
    port = labels.get(ENCRYPTION_PORT_LABEL, DEFAULT_ENCRYPTION_PORT)
    new = ", and every new network" if labels.get(ENCRYPT_LABEL, "false") != "false" else ""
    has_token = bool(client.endpoint.token)  # a deploy token may see neither port nor keys
    where = "" if has_token else f" on UDP port {port}"
    yield f"Encrypted with WireGuard{where}: {_named(encrypted)}{new}"
    if plain := [one["Name"] for one in networks if not one.get("Encryption")]:
        yield f"Not encrypted: {_named(plain)}"
    if has_token:
        return
    nodes: dict[str, list[str]] = {}  # their names, by the implementation of WireGuard
    for node in client.nodes():
        wireguard = (node.get("Description") or {}).get("WireGuard") or {}
        nodes.setdefault(wireguard.get("Implementation", ""), []).append(node_name(node))
    for kind, names in sorted(nodes.items(), reverse=True):
        implementation = {"": "no WireGuard", "kernel": "the kernel's WireGuard"}.get(kind, kind)
        yield f"Nodes with {implementation}: {_named(names)}"


def _named(names: list[str]) -> str:
    return name_some(sorted(names), _MAX_NAMED)
