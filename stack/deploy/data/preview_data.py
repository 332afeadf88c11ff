"""Has the leader fill a new preview's volumes from another stack's backups, for ``--data-from``.

`deployment` calls it under the stack's lease, before it creates anything. The managers refuse the
preview's services until a fill that has begun is complete.
"""

from collections.abc import Callable, Sequence
from urllib.parse import quote

from stack.deploy.apply import deployment_request, named_services
from stack.deploy.data.volume_backups import follow_backup_job
from stack.deploy.events import AnyEvent, BackupEvent, WarningEvent
from stack.deploy.lease import StackLease
from stack.deploy.planning.plan import Step, make_plan
from stack.deploy.planning.stack_reader import read_stack
from stack.engine.client import EngineClient
from stack.errors import StackError
from stack.translate.stack_spec import StackSpec


def copy_data(
    client: EngineClient,
    wanted: StackSpec,
    source: str,
    steps: Sequence[Step],
    lease: StackLease,
    notify: Callable[[AnyEvent], None],
) -> None:
    """Fill the volumes that the steps will mount, or say that the preview keeps its data.

    Raises:
        StackError: not all volumes have their data, and so nothing may be deployed.
    """
    name = wanted.name
    body = deployment_request(steps, {}) | named_services(wanted, prune=False)
    begun = client.request("POST", _path(name, source), body=body | {"Lease": lease.token})
    if not begun["ID"]:
        notify(_kept_data(name, source, begun["KeepsDataFrom"]))
        return
    for omission in begun["Omissions"]:
        notify(WarningEvent(message=omission))
    notify(BackupEvent(message=f"Copying the data of {source} from its newest backups"))
    try:
        follow_backup_job(client, begun["ID"], notify, lease.poller)
    except StackError as error:
        error.add_note(f"nothing was deployed, as {name} lacks data: run the same command again")
        raise


def try_copy(client: EngineClient, wanted: StackSpec, source: str) -> list[str]:
    """Return a sentence for each thing that `copy_data` would do or leave out; change nothing.

    Raises:
        StackError: it would be refused.
    """
    name = wanted.name
    observed = read_stack(client, wanted, is_dry=True, beside_compose=True)
    steps = make_plan(wanted, observed, prune=False)
    body = deployment_request(steps, {}) | named_services(wanted, prune=False)
    tried = client.request("POST", f"{_path(name, source)}/try", body=body, is_repeatable=True)
    if not tried["Volumes"]:
        return [_kept_data(name, source, tried["KeepsDataFrom"]).message]
    volumes = ", ".join(tried["Volumes"])
    return [f"the newest backups of {source} would fill {volumes}", *tried["Omissions"]]


def _path(name: str, source: str) -> str:
    return f"/stacks/{quote(name, safe='')}/data-from/{quote(source, safe='')}"


def _kept_data(name: str, source: str, first_source: str) -> BackupEvent | WarningEvent:
    way_out = f"`stack rm {name}` before a deployment gets the newest data of {source}"
    if first_source == source:
        return BackupEvent(message=f"{name} keeps its data; {way_out}")
    return WarningEvent(message=f"{name} keeps its data, which is not from {source}; {way_out}")
