"""``stack backup offsite``: manages the off-site destination.

The API calls off-site backups "elsewhere", and their snapshots "generations".
"""

import os
from pathlib import Path
from typing import Any

import click

from stack.console.command_context import pass_client, print_warnings
from stack.console.confirmation import confirm, read_secret, yes_option
from stack.console.files import read_text
from stack.console.option_groups import option_group
from stack.console.output.tables import Listing, list_options
from stack.console.terminal import say
from stack.console.volume_jobs import follow_job
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import UsageError

OFFSITE_PATH = "/stackyard/elsewhere"
PASSPHRASE_VARIABLE = "STACK_BACKUP_PASSPHRASE"  # noqa: S105 - its variable
_SLOW_S = 900.0
"""The time limit of requests in which the server waits for the destination."""

_SHORT_ID_LENGTH = 8
"""restic shows as many characters of a snapshot's ID."""
_S3_VARIABLES = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DEFAULT_REGION")
_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)
_COLUMNS = {"Volume": "VOLUME", "Time": "NEWEST", "State": "STATE"}

passphrase_option = click.option(
    "--passphrase-file",
    type=_FILE,
    help=f"File with the passphrase. Default: ${PASSPHRASE_VARIABLE}, else a prompt.",
)
credential_options = option_group(
    "credentials",
    dict,
    click.option("--ssh-key", "SSH_KEY", type=_FILE, help="For sftp: a private key."),
    click.option(
        "--known-hosts", "SSH_KNOWN_HOSTS", type=_FILE, help="For sftp: the server's host key."
    ),
    click.option("--ca-cert", "CA_CERT", type=_FILE, help="For S3: a root certificate."),
    click.option("--proxy", "PROXY", metavar="URL", help="For S3: an outbound HTTP proxy."),
)


def ask_destination(
    client: EngineClient, method: str, path: str, query: Json | None = None, body: object = None
) -> Any:
    """Send a request to the routes of off-site backups, as `slow_request` does."""
    return slow_request(client, method, OFFSITE_PATH + path, query, body)


def slow_request(
    client: EngineClient, method: str, path: str, query: Json | None = None, body: object = None
) -> Any:
    """Send a request for which the server waits for the destination, which may be slow."""
    usual_s = client.timeout_s
    client.timeout_s = _SLOW_S
    try:
        return client.request(method, path, query, body)
    finally:
        client.timeout_s = usual_s


def read_passphrase(file: Path | None, prompt: str = "Passphrase", *, twice: bool = False) -> str:
    """Read a passphrase. A byte order mark of UTF-8 stays, as existing backups may need it."""
    passphrase = read_secret(file, PASSPHRASE_VARIABLE, prompt, twice=twice, is_exact=True)
    if passphrase.startswith("\ufeff") or "\0" in passphrase:
        text = "the passphrase includes invisible characters of its file's encoding"
        print_warnings([f"{text}: keep that very file, as you cannot type them"])
    return passphrase


def destination_of(url: str, password: str, options: Json) -> Json:
    """Return a destination for the API; the keys of S3 come from the environment.

    `options` has the values of `credential_options`, of which all but the proxy are files.
    """
    files = {name: value for name, value in options.items() if isinstance(value, Path)}
    given = {name: read_text(str(file)) for name, file in files.items()}
    if proxy := options.get("PROXY"):
        if not url.startswith("s3:"):
            raise UsageError(f"--proxy works only with S3, not with {url}")
        given["PROXY"] = proxy
    if url.startswith("s3:"):
        given |= {name: os.environ[name] for name in _S3_VARIABLES if os.environ.get(name)}
        if os.environ.get("AWS_SESSION_TOKEN"):
            print_warnings(["AWS_SESSION_TOKEN is ignored: backups need a key that never expires"])
    if url.startswith("sftp:") and not {"SSH_KEY", "SSH_KNOWN_HOSTS"} <= set(given):
        raise UsageError("sftp needs --ssh-key and --known-hosts")
    return {"Url": url.rstrip("/"), "Password": password, "Credentials": given}


@click.group()
def offsite() -> None:
    """Manage encrypted backups outside the cluster.

    The cluster's state, the pushed images and the volumes are backed up to an S3 bucket, a
    directory or another host. A volume with a policy of its own needs 'offsite: true'. After a
    disaster, 'stack backup cluster restore --from' restores all of them.
    """


@offsite.command("set")
@click.argument("destination")
@passphrase_option
@credential_options
@click.option(
    "--keep",
    default="",
    metavar="RULE=N,...",
    help="Snapshots to keep. Initially: last=3,hourly=24,daily=7,weekly=4,monthly=6.",
)
@pass_client
def set_destination(
    client: EngineClient,
    destination: str,
    *,
    passphrase_file: Path | None,
    credentials: Json,
    keep: str,
) -> None:
    """Set the destination, its credentials and the retention.

    DESTINATION is s3:https://HOST/BUCKET with keys in $AWS_ACCESS_KEY_ID and
    $AWS_SECRET_ACCESS_KEY, sftp:USER@HOST:/DIRECTORY, or a /DIRECTORY that managers share. Keep
    the passphrase, of at least 16 characters, outside the cluster: you cannot restore without it.
    """
    rules = _retention_rules(keep)
    password = read_passphrase(passphrase_file, twice=True)
    body = {"Destination": destination_of(destination, password, credentials), "Keep": rules}
    print_warnings(ask_destination(client, "POST", "", body=body)["Warnings"])
    say(f"Off-site backups go to {destination}: see 'stack backup offsite ls'.")


def _retention_rules(keep: str) -> dict[str, int]:
    """Read the value of --keep: the number of snapshots for each rule."""
    rules = {}
    try:
        for pair in filter(None, keep.split(",")):
            rule, count = pair.split("=")
            rules[rule] = int(count)
    except ValueError:
        raise UsageError(f"--keep {keep}: expected rules such as last=3,daily=7") from None
    return rules


@offsite.command("ls")
@list_options
@pass_client
def ls(client: EngineClient, *, listing: Listing) -> None:
    """List what is backed up off-site, with the last backup time."""
    answer = client.request("GET", OFFSITE_PATH)
    if listing.form == "table" and not listing.quiet:
        keep = ",".join(f"{rule}={count}" for rule, count in answer["Keep"].items())
        say(f"Destination: {answer['Url']}\nKeep: {keep}\n")
    rows = [_row(saved, is_paused=answer["IsPaused"]) for saved in answer["Saved"]]
    listing.show(rows, _COLUMNS, "Volume")
    if not listing.quiet:
        print_warnings(answer["Warnings"])


def _row(saved: Json, *, is_paused: bool) -> Json:
    """Return the row of a volume, or of the cluster's state, whose name is empty."""
    notes = []
    if saved["IsAwaited"]:  # a restored cluster still has to fetch it
        notes.append("awaited")
    if is_paused:
        notes.append("paused")
    if saved["Error"]:
        notes.append(saved["Error"])
    if not saved.get("HasPassed", True):
        notes.append("its restore test failed")
    if not notes:
        notes.append("saved" if saved["Time"] else "not saved yet")
    return {**saved, "Volume": saved["Volume"] or "(cluster)", "State": ", ".join(notes)}


@offsite.command("run")
@click.argument("names", nargs=-1, metavar="[VOLUME]...")
@pass_client
def run(client: EngineClient, names: tuple[str, ...]) -> None:
    """Make an off-site backup now.

    Without a VOLUME, it backs up the cluster's state and all volumes that go off-site.
    The backup goes on if this command is interrupted.
    """
    job = ask_destination(client, "POST", "/save", {"volumes": ",".join(names), "job": 1})
    follow_job(client, "off-site", job["ID"])
    say("saved")


@offsite.command("snapshots")
@click.argument("name", default="", metavar="[VOLUME]")
@list_options
@pass_client
def snapshots(client: EngineClient, name: str, *, listing: Listing) -> None:
    """List the snapshots of a volume, or of the cluster's state."""
    found = ask_destination(client, "GET", "/generations", {"volumes": name})
    listing.show(
        [{**one, "ID": one["ID"][:_SHORT_ID_LENGTH]} for one in found], {"ID": "ID", "Time": "TIME"}
    )


@offsite.command("delete")
@click.argument("name", required=False, metavar="[VOLUME]")
@click.option(
    "--snapshot", "ids", multiple=True, metavar="ID", help="Delete this snapshot. Repeatable."
)
@click.option("--all", "is_all", is_flag=True, help="Delete all snapshots of the volume.")
@yes_option
@pass_client
def delete(
    client: EngineClient, name: str | None, *, ids: tuple[str, ...], is_all: bool, yes: bool
) -> None:
    """Delete snapshots of a volume, or of the cluster's state.

    This frees their space at the destination. The newest snapshot cannot be deleted while the
    volume is still backed up off-site.
    """
    if bool(ids) == is_all:
        raise UsageError("give either --snapshot ID or --all")
    if name == "" or (is_all and name is None):
        raise UsageError("name the volume whose snapshots are to be deleted")
    for one in ids:
        if not one.isalnum():
            raise UsageError(
                f"--snapshot {one!r} is not an ID from 'stack backup offsite snapshots'"
            )
    which = "all off-site snapshots" if is_all else f"off-site snapshot {', '.join(ids)}"
    confirm(f"Delete {which} of {name or 'the cluster'}?", yes=yes)
    query = {"volume": name, "generations": ",".join(ids) or None, "all": 1 if is_all else None}
    job = client.request("DELETE", f"{OFFSITE_PATH}/generations", query)
    follow_job(client, name or "cluster", job["ID"])


@offsite.command("pause")
@pass_client
def pause(client: EngineClient) -> None:
    """Pause off-site backups; running ones still finish."""
    client.request("POST", f"{OFFSITE_PATH}/pause")


@offsite.command("resume")
@pass_client
def resume(client: EngineClient) -> None:
    """Resume off-site backups after a pause or a cluster restore."""
    client.request("POST", f"{OFFSITE_PATH}/resume")


@offsite.command("unset")
@yes_option
@pass_client
def unset(client: EngineClient, *, yes: bool) -> None:
    """Stop making off-site backups; the snapshots stay.

    The cluster forgets the destination and its credentials.
    """
    confirm("Stop making off-site backups?", yes=yes)
    client.request("DELETE", OFFSITE_PATH)
