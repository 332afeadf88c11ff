"""Restores a whole cluster from its off-site destination, or rehearses that, for `cluster`."""

import shlex
from collections.abc import Collection
from typing import Final

from stack.console.command_context import print_warnings
from stack.console.terminal import say
from stack.console.volume_jobs import follow_job
from stack.deploy.options import WaitOptions
from stack.deploy.poller import Poller
from stack.deploy.waiting.converge import converge
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, node_name
from stack.errors import NotConverged, StackError
from stack.features.backups.offsite import OFFSITE_PATH, ask_destination

_POLL_S: Final = 0.5
_DUMP_TIMEOUT_S: Final = 24 * 3600.0  # as long as a dump may take to write


def rehearse(client: EngineClient, request: Json) -> None:
    """Have a spare host test all that a destination has, and print the steps."""
    job = ask_destination(client, "POST", "/rehearsal", body=request)
    follow_job(client, "rehearsal", job["ID"], f"{OFFSITE_PATH}/restore-cluster")
    say("The cluster can be restored from this destination. This host is in no cluster.")


def restore_cluster(client: EngineClient, request: Json) -> str:
    """Restore the cluster from a destination, and print the steps; return the manager's ID."""
    job = ask_destination(client, "POST", "/restore-cluster", {"job": 1}, request)
    if not job["IsNew"]:
        say("An earlier command has begun this restore.")
    follow_job(client, "cluster", job["ID"], f"{OFFSITE_PATH}/restore-cluster")
    return str(client.info()["Swarm"]["NodeID"])


def finish_restore(client: EngineClient, node_id: str, *, is_all_lost: bool) -> None:
    """Wait for the volumes of a restored cluster, and list what does not come back.

    Raises:
        StackError: some volumes cannot be restored for now, or a dump cannot be read.
    """
    saved = _wait_for_volumes(client)
    awaited = [one for one in saved if one["IsAwaited"]]
    restored = [one for one in saved if one["Volume"] and not one["IsAwaited"]]
    away = [node_name(one) for one in client.nodes({}) if one["Status"]["State"] == "down"]
    if away and restored:
        print_warnings([f"nodes that are not back may have newer data: {', '.join(sorted(away))}"])
    for gap in client.request("GET", OFFSITE_PATH)["NotSaved"]:
        _settle_gap(client, gap, node_id, is_all_lost=is_all_lost)
    if is_all_lost:
        client.request("POST", f"{OFFSITE_PATH}/resume")
        say("Off-site backups go on.")
    else:
        say("This cluster writes nothing to the destination until 'stack backup offsite resume'.")
    if awaited:
        reasons = "".join(f"\n  {one['Volume']}: {one['Error']}" for one in awaited)
        raise StackError(f"services wait for these volumes, which are tried again:{reasons}")
    _wait_for_dumps(client, {one["DumpReader"] for one in restored if one["DumpReader"]})


def _wait_for_volumes(client: EngineClient) -> list[Json]:
    """Print the volumes of a restored cluster as they arrive, and return all their entries."""
    poller = Poller()
    restored: set[str] = set()
    saved = client.request("GET", OFFSITE_PATH)["Saved"]
    if names := [one["Volume"] for one in saved if one["IsAwaited"]]:
        say(f"Restoring volume {', '.join(names)}; that goes on if this command is interrupted.")
    while True:
        saved = client.request("GET", OFFSITE_PATH)["Saved"]
        for one in saved:
            name = one["Volume"]  # empty for the cluster's state
            if name and not one["IsAwaited"] and name not in restored:
                restored.add(name)
                _tell_arrival(one)
        awaited = [one for one in saved if one["IsAwaited"]]
        if all(one["Error"] for one in awaited):  # also if none is left
            return list(saved)
        poller.sleep(_POLL_S)


def _tell_arrival(saved: Json) -> None:
    name = saved["Volume"]
    if not saved["Time"]:
        say(f"{name}: no task had made it, so there is nothing to restore")
        return
    say(f"{name}: back as of {saved['Time']}")
    if newer := saved["NewerTime"]:
        text = (
            f"{name} has a newer snapshot, of {newer}, which other volumes lack: if they need not"
            f" match, choose it in `stack backup offsite snapshots {name}`, and run"
            f" `stack backup restore --offsite {name} --id ID`"
        )
        print_warnings([text])


def _settle_gap(client: EngineClient, gap: Json, node_id: str, *, is_all_lost: bool) -> None:
    """Name storage that has no snapshot; let it begin anew if it is disposable and lost."""
    name = gap["Name"]
    is_renewed = is_all_lost and gap["Kind"] == "disposable"
    # Elsewhere the scheduler does that. This host has taken the place of one with the same name.
    if is_renewed and gap["NodeID"] == node_id:
        client.use_volume(name, node_id)
    if not gap["HasData"]:
        return
    outcome = f"its services wait for its node, or for `stack volume use {shlex.quote(name)} NODE`"
    if is_renewed:
        outcome = "its service starts without it"
    print_warnings([f"{name} has no off-site backup, and is not restored: {outcome}"])


def _wait_for_dumps(client: EngineClient, readers: Collection[str]) -> None:
    """Wait until services run, which they do only after they have read their dumps."""
    if not readers:
        return
    say(f"Waiting until {', '.join(sorted(readers))} has read its dump.")
    ids = [one["ID"] for one in client.services({}) if one["Spec"]["Name"] in readers]
    waiting = WaitOptions(timeout_s=_DUMP_TIMEOUT_S, stable_s=0)
    try:
        converge(client, ids, waiting, lambda _: None)
    except NotConverged as error:
        raise StackError(f"the cluster is restored, but a dump is not read yet: {error}") from error
