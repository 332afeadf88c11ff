"""``stack cluster elsewhere``, and the commands that bring back what is there."""

from __future__ import annotations

import os
from pathlib import Path

import click

from stack.console.command_context import pass_client, print_warnings
from stack.console.confirmation import confirm, read_secret, yes_option
from stack.console.files import read_text
from stack.console.option_groups import option_group
from stack.console.output.tables import Listing, list_options
from stack.console.terminal import say
from stack.console.volume_jobs import follow_job
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import StackError, UsageError

_PATH = "/stackyard/elsewhere"
PASSPHRASE_VARIABLE = "STACK_BACKUP_PASSPHRASE"  # noqa: S105 - its variable
_OF_S3 = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DEFAULT_REGION")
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
        "--known-hosts", "SSH_KNOWN_HOSTS", type=_FILE, help="For sftp: the key of the host."
    ),
    click.option("--ca-cert", "CA_CERT", type=_FILE, help="For S3: a root certificate."),
)
generation_option = click.option(
    "--generation", default="", metavar="ID", help="Take this generation. Default: the newest."
)


def destination_of(url: str, password: str, files: Json) -> Json:
    """Return a destination for the API; the keys of S3 come from the environment."""
    given = {name: read_text(str(file)) for name, file in files.items() if file is not None}
    if url.startswith("s3:"):
        given |= {name: os.environ[name] for name in _OF_S3 if os.environ.get(name)}
    if url.startswith("sftp:") and not {"SSH_KEY", "SSH_KNOWN_HOSTS"} <= set(given):
        raise UsageError("sftp needs --ssh-key and --known-hosts")
    return {"Url": url.rstrip("/"), "Password": password, "Credentials": given}


@click.group()
def elsewhere() -> None:
    """Keep encrypted copies outside the cluster.

    The cluster's backup, the pushed images, and volumes with 'x-stack: {elsewhere: true}' go to an
    S3 bucket, a directory or another host. 'stack cluster restore --from' brings all back.
    """


@elsewhere.command("set")
@click.argument("destination")
@passphrase_option
@credential_options
@click.option(
    "--keep",
    default="",
    metavar="RULE=N,...",
    help="Generations to keep. At first: last=3,hourly=24,daily=7,weekly=4,monthly=6.",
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
    """Set the DESTINATION, its credentials, and the generations to keep.

    It is s3:https://HOST/BUCKET with keys in $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY,
    sftp:USER@HOST:/DIRECTORY, or a /DIRECTORY that all nodes share. Keep the passphrase, of at
    least 16 characters, outside the cluster: nothing comes back without it.
    """
    try:
        rules = {k: int(n) for k, n in (one.split("=") for one in keep.split(",") if one)}
    except ValueError:
        raise UsageError(f"--keep {keep}: expected rules such as last=3,daily=7") from None
    password = read_secret(passphrase_file, PASSPHRASE_VARIABLE, "Passphrase", twice=True)
    body = {"Destination": destination_of(destination, password, credentials), "Keep": rules}
    print_warnings(client.request("POST", _PATH, body=body)["Warnings"])
    say(f"Copies go to {destination}: see 'stack cluster elsewhere ls'.")


@elsewhere.command("ls")
@list_options
@pass_client
def ls(client: EngineClient, *, listing: Listing) -> None:
    """List what goes to the destination, and when it last did."""
    answer = client.request("GET", _PATH)
    if listing.form == "table" and not listing.quiet:
        keep = ",".join(f"{rule}={count}" for rule, count in answer["Keep"].items())
        say(f"Destination: {answer['Url']}\nKeep: {keep}\n")
    rows = []
    for one in answer["Saved"]:
        notes = ("awaited" * one["IsAwaited"], "paused" * answer["IsPaused"], one["Error"])
        state = ", ".join(filter(None, notes)) or ("saved" if one["Time"] else "not saved yet")
        rows.append({**one, "Volume": one["Volume"] or "(cluster)", "State": state})
    listing.show(rows, _COLUMNS, "Volume")


@elsewhere.command("save")
@click.argument("names", nargs=-1, metavar="[VOLUME]...")
@pass_client
def save(client: EngineClient, names: tuple[str, ...]) -> None:
    """Save some volumes now, or all with the cluster's backup."""
    client.request("POST", f"{_PATH}/save", {"volumes": ",".join(names)})
    say("saved")


@elsewhere.command("generations")
@click.argument("name", default="", metavar="[VOLUME]")
@list_options
@pass_client
def generations(client: EngineClient, name: str, *, listing: Listing) -> None:
    """List the generations of a volume, or of the cluster's backup."""
    found = client.request("GET", f"{_PATH}/generations", {"volumes": name})
    listing.show([{**one, "ID": one["ID"][:8]} for one in found], {"ID": "ID", "Time": "TIME"})


@elsewhere.command("pause")
@pass_client
def pause(client: EngineClient) -> None:
    """Write nothing more to the destination; what has begun is finished."""
    client.request("POST", f"{_PATH}/pause")


@elsewhere.command("resume")
@pass_client
def resume(client: EngineClient) -> None:
    """Write to the destination again, after a pause or a restore of the cluster."""
    client.request("POST", f"{_PATH}/resume")


@elsewhere.command("rm")
@yes_option
@pass_client
def rm(client: EngineClient, *, yes: bool) -> None:
    """Forget the destination and its credentials; what is there stays."""
    confirm("Make no more copies elsewhere?", yes=yes)
    client.request("DELETE", _PATH)


@click.command("restore")
@click.argument("names", nargs=-1, required=True, metavar="VOLUME...")
@generation_option
@click.option("--node", default="", metavar="NODE", help="Where, if the volume's node is lost.")
@yes_option
@pass_client
def restore_volumes(
    client: EngineClient, names: tuple[str, ...], *, generation: str, node: str, yes: bool
) -> None:
    """Replace the data of volumes by a generation from elsewhere.

    'stack cluster elsewhere generations' lists those of the first VOLUME. Nothing changes until all
    data has arrived. Then the services that use the volumes stop for a moment.
    """
    shown = ", ".join(names)
    confirm(f"Replace all data in volume {shown}?", yes=yes)
    query = {"volumes": ",".join(names), "generation": generation, "node": node}
    follow_job(client, shown, client.request("POST", f"{_PATH}/restore", query)["ID"])


def wait_for_volumes(client: EngineClient) -> None:
    """Print the volumes of a restored cluster as they come back.

    Raises:
        StackError: some cannot, for now.
    """
    poller, shown = Poller(), {""}
    while True:
        saved = client.request("GET", _PATH)["Saved"]
        for one in saved:
            if not one["IsAwaited"] and one["Volume"] not in shown:
                shown.add(one["Volume"])
                say(f"{one['Volume']}: back as of {one['Time']}")
        awaited = [one for one in saved if one["IsAwaited"]]
        if all(one["Error"] for one in awaited):
            break
        poller.sleep(0.5)
    say("This cluster writes nothing to the destination until 'stack cluster elsewhere resume'.")
    if awaited:
        reasons = "".join(f"\n  {one['Volume']}: {one['Error']}" for one in awaited)
        raise StackError(f"services wait for these volumes, which are tried again:{reasons}")
