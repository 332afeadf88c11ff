"""Ends the pause of an update when the service gets other data; pure.

An update may have failed because of the data, as when a database cannot read the files of its
previous major version. If the pause outlasted the restore, commands would call a running service
stopped, and advise a rollback that starts the old version on the new files.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from cluster.model.tasks.volume_mounts import volumes_of_service
from cluster.orchestrator.outdated_tasks import OutdatedCheck
from cluster.orchestrator.update_failures import is_paused
from cluster.store.transaction import Transaction


def end_paused_updates(tx: Transaction, names: Sequence[str]) -> None:
    """Forget the paused updates of the services of some volumes, whose tasks have been stopped.

    An update stays paused while it protects tasks of the previous version in other slots.
    """
    paused = [service for service in tx.state.services if is_paused(service.update_status)]
    for service in paused:
        if volumes_of_service(service).isdisjoint(names):
            continue
        is_outdated = OutdatedCheck(tx.state, service)
        tasks = tx.state.tasks_of_service(service.id)
        if not any(task.is_wanted and is_outdated(task) for task in tasks):
            tx.update(replace(service, update_status=None))
