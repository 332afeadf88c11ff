"""``stack backup cluster``: backs up the cluster's state to a file, and restores it."""

import contextlib
from pathlib import Path

import click

from stack.console.command_context import pass_client
from stack.console.files import read_bytes, whole_file
from stack.console.node_options import node_options, print_address_warnings
from stack.console.option_groups import text_option
from stack.console.remembered_manager import follow_restore
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Node, node_name
from stack.errors import NotFound, StackError, UsageError
from stack.features.backups import offsite, offsite_cluster
from stack.help_layout import SectionedCommand

_MAY_WAIT = """
Volumes may have moved since the backup, so their services may wait until all its nodes are back or
removed. 'stack cluster doctor' says what waits, and what to do."""

_AFTERWARDS = """
The options of stackd on the former managers are not in a backup, such as a TCP port and its
certificate for pipelines, --metrics and --forbid: set them on this host with 'stackd install'.
"""


@click.group()
def cluster() -> None:
    """Back up and restore the state of the cluster."""


@cluster.command("create")
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@offsite.passphrase_option
@click.option("--force", is_flag=True, help="Overwrite an existing file.")
@pass_client
def create(client: EngineClient, file: Path, *, passphrase_file: Path | None, force: bool) -> None:
    """Back up the running cluster to FILE.

    The backup contains all services, secrets and keys, encrypted with a passphrase of at least 8
    characters. It does not include images or volume data. Any manager can create it.
    """
    if file.exists() and not file.is_file():  # such as /dev/null, which would be replaced
        raise UsageError(f"{file}: not a regular file")
    if file.exists() and not force:
        raise UsageError(f"{file}: file exists: use --force to overwrite it")
    write_backup(client, file, passphrase_file, "Passphrase")


def write_backup(
    client: EngineClient, file: Path, passphrase_file: Path | None, prompt: str
) -> None:
    """Ask for a passphrase unless one is given, and back the cluster up to a file."""
    passphrase = offsite.read_passphrase(passphrase_file, prompt, twice=True)
    content = client.backup(passphrase)
    try:
        with whole_file(str(file)) as output:
            output.write(content)
    except OSError as error:
        raise StackError(f"{file}: cannot write the file: {error.strerror}") from error
    say(f"{file}: {len(content)} bytes. It cannot be restored without the passphrase.")


@cluster.command(
    "restore",
    cls=SectionedCommand,
    sections={
        "Options": ("--from --snapshot --passphrase-file --rehearse --all-lost --keep-root"),
        "Access to the destination": "--ssh-key --known-hosts --ca-cert --proxy",
        "This node": "--advertise-addr --data-path-addr --listen-addr --availability",
    },
)
@click.argument(
    "file", required=False, type=click.Path(exists=True, dir_okay=False, path_type=Path)
)
@text_option(
    "--from DESTINATION",
    "Restore from this off-site destination instead of FILE, with images and volumes.",
    "source",
)
@offsite.passphrase_option
@offsite.credential_options
@text_option("--snapshot ID", "With --from: the snapshot to use. Default: the newest.")
@click.option(
    "--keep-root",
    is_flag=True,
    help="Keep the root certificate and the join tokens of the backup.",
)
@click.option(
    "--all-lost",
    "is_all_lost",
    is_flag=True,
    help="With --from: all former nodes are gone. Remove them, and resume off-site backups.",
)
@click.option(
    "--rehearse",
    "is_rehearsal",
    is_flag=True,
    help="With --from: only test on this spare host that all images and volumes come back.",
)
@node_options
@pass_client
def restore(  # noqa: PLR0913 - one for each option
    client: EngineClient,
    file: Path | None,
    *,
    source: str,
    passphrase_file: Path | None,
    credentials: Json,
    snapshot: str,
    keep_root: bool,
    is_all_lost: bool,
    is_rehearsal: bool,
    node: Json,
) -> None:
    """Restore a cluster from FILE or from an off-site backup.

    This node must not be in a cluster. It becomes the only manager, and the services start on it;
    those with volumes wait until it is known where their newest data is. Stop the former managers
    first, as they cannot rejoin. Workers reconnect if they find a manager at an address they know;
    otherwise they must join again.

    A rehearsal makes no cluster, and only reads the destination. It runs the restore test of each
    volume, in containers without a network, and nothing else. Its exit code is 1 if something would
    not come back.
    """
    has_offsite_options = any((source, snapshot, is_all_lost, is_rehearsal, *credentials.values()))
    is_from_file = file is not None and not has_offsite_options
    is_from_offsite = file is None and bool(source)
    if not (is_from_file or is_from_offsite):
        raise UsageError("name either a FILE, or a destination with --from and its options")
    client.is_pinned = True
    passphrase = offsite.read_passphrase(passphrase_file)
    request: Json = {"Passphrase": passphrase, **node}
    if keep_root:
        request["KeepRoot"] = True
    if source:
        request["Source"] = offsite.destination_of(source, passphrase, credentials)
        request["Generation"] = snapshot
        if is_rehearsal:
            offsite_cluster.rehearse(client, request)
            return
        node_id = offsite_cluster.restore_cluster(client, request)
    else:
        node_id = client.restore(read_bytes(str(file), is_limited=False), request)
    say(f"Cluster restored: this node ({node_id}) is now its manager.")
    kept = "those of the backup" if keep_root else "new"
    say(f"The root certificate and the join tokens are {kept}: see 'stack cluster token worker'.")
    nodes = client.nodes({})
    former = [one for one in nodes if one["ID"] != node_id]
    if is_all_lost:
        former = _remove_lost(client, former)
    _print_restored_access(client, former)
    if former:
        say(_MAY_WAIT)
    say(_AFTERWARDS)
    follow_restore(client, nodes)
    print_address_warnings(node, client.info())
    if source:
        offsite_cluster.finish_restore(client, node_id, is_all_lost=is_all_lost)


def _remove_lost(client: EngineClient, nodes: list[Node]) -> list[Node]:
    """Remove the former nodes, and return those that have come back after all."""
    lost = [one for one in nodes if one["Status"]["State"] == "down"]
    for one in lost:
        with contextlib.suppress(NotFound):  # this host has taken its place
            client.remove_node(one["ID"], force=True)
    if lost:
        say(f"Removed the former nodes: {', '.join(sorted(map(node_name, lost)))}")
    return [one for one in nodes if one not in lost]


def _print_restored_access(client: EngineClient, nodes: list[Node]) -> None:
    """List the nodes and tokens of the backup, as some may have been removed since."""
    members = [node_name(one) for one in nodes]
    tokens = [str(one["Name"]) for one in client.tokens()]
    if not members and not tokens:
        return
    say("\nRestored from the backup, even if removed since:\n")
    if members:
        say(f"  nodes          {', '.join(sorted(members))}")
        say("                 to remove one: stack node rm --force NODE")
    if tokens:
        say(f"  deploy tokens  {', '.join(sorted(tokens))}")
        say("                 disabled until 'stack token confirm NAME'; or 'stack token rm NAME'")
