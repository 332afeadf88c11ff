"""Reads the state of a container from the engine's responses; `container_monitor` keeps it.

This module matches text of the Docker Engine and of the container runtimes.
"""

from collections.abc import Iterable
from datetime import datetime
from itertools import takewhile
from typing import Any, get_args

from cluster.engine.freezes import freezes
from cluster.model.networks.network_view import ADDRESS_OPTION, GATEWAY_OPTION
from cluster.model.services.endpoint import PortConfig, Protocol
from cluster.model.tasks.observed_container import Health, ObservedContainer, Phase
from cluster.model.tasks.task import FailedCheck
from cluster.model.units import SECOND_NS
from stack.engine_api.redaction import HIDDEN, redacted, redacted_option

_PHASES: dict[str, Phase] = {
    "created": "created",
    "running": "running",
    "paused": "running",
    "restarting": "running",
    "exited": "ended",
    "dead": "ended",
    "removing": "ended",
}
_PROTOCOLS: dict[str, Protocol] = {"tcp": "tcp", "udp": "udp", "sctp": "sctp"}
_HEALTH: dict[str, Health] = {one: one for one in get_args(Health)}
_RETRIES = 3  # the engine's default
_NOT_STARTED = (-1, 126, 128)  # the engine's codes for a check that the runtime has refused
_FROZEN_SHARE = 0.5  # a check that hangs by itself may span a short freeze too
_CANNOT_RUN = (126, 127)  # a shell's exit codes
_TIMED_OUT = (28, 124)  # the exit codes of curl and of timeout(1)
_ENGINE_TIMEOUT = "Health check exceeded timeout"  # before the output of the check
_SHORTEST_SECRET = 4  # shorter values are part of any text


def inspected_container(response: dict[str, Any], known: Health = "starting") -> ObservedContainer:
    """Read ``GET /containers/ID/json``; `known` is the health that it has had so far."""
    state = response["State"]
    phase = _PHASES[state["Status"]]
    health = _health(response, known)
    config = response.get("Config", {})
    mounts = response.get("Mounts") or ()
    has_ended = phase == "ended"
    exit_code = int(state.get("ExitCode") or 0)
    has_code = has_ended or (phase == "created" and exit_code != 0)
    writable = [mount for mount in mounts if mount.get("RW")]
    kinds = {mount.get("Type") for mount in writable if not _is_socket(mount)}
    has_volume = bool(config.get("Volumes")) or "volume" in kinds
    container = ObservedContainer(
        container_id=response["Id"],
        phase=phase,
        health=_HEALTH.get(health, "none"),
        has_start_period=bool((config.get("Healthcheck") or {}).get("StartPeriod")),
        has_volume=has_volume,
        has_data=has_volume or "bind" in kinds,
        pid=state.get("Pid") or 0,
        exit_code=exit_code if has_code else None,
        cause=str(state.get("Error") or "") if has_ended else "",
        ports=ports_of(_published(response)) if phase == "running" else (),
        stop_signal=config.get("StopSignal") or "",
        hostname=config.get("Hostname") or "",
    )
    return container.out_of_memory() if has_ended and state.get("OOMKilled") else container


def _is_socket(mount: dict[str, Any]) -> bool:
    return mount.get("Type") == "bind" and str(mount.get("Source")).endswith(".sock")


def engine_health(response: dict[str, Any]) -> str:
    """Return the health that the engine shows, "" without a check."""
    return str((response["State"].get("Health") or {}).get("Status", ""))


def failures_left(response: dict[str, Any]) -> int:
    """Return how many more checks must fail for the engine to call a container unhealthy."""
    retries = _retries(response)
    return retries - int(response["State"]["Health"].get("FailingStreak", retries))


def _retries(response: dict[str, Any]) -> int:
    return (response.get("Config", {}).get("Healthcheck") or {}).get("Retries") or _RETRIES


def _health(response: dict[str, Any], known: Health) -> str:
    """Return what the checks have found.

    The engine also says "unhealthy" after ``docker pause``, and counts the checks that have failed
    because a backup had frozen the container.
    """
    status = engine_health(response)
    if status != "unhealthy":
        return status
    checks = response["State"]["Health"].get("Log") or ()
    failed = list(takewhile(lambda check: check.get("ExitCode"), reversed(checks)))
    excused = sum(_has_met_freeze(response["Id"], check) for check in failed)
    # The log has only five checks, and those before them may have met the same freeze.
    is_evident = not excused or len(failed) - excused >= min(_retries(response), _RETRIES)
    if is_evident and failures_left(response) + excused <= 0:
        return status
    if len(failed) < len(checks):
        return "healthy"
    return "starting" if known == "none" else known


def _has_met_freeze(container_id: str, check: dict[str, Any]) -> bool:
    """Whether a failed check could not start in a frozen container, or has mostly stood still."""
    if check["ExitCode"] in _NOT_STARTED and "paused" in str(check.get("Output")):
        return True
    if not freezes.spans(container_id):
        return False
    began_s = datetime.fromisoformat(check["Start"]).timestamp()
    ended_s = datetime.fromisoformat(check["End"]).timestamp()
    return freezes.frozen_s(container_id, began_s, ended_s) > _FROZEN_SHARE * (ended_s - began_s)


def failed_check(response: dict[str, Any]) -> str:
    """Return what the newest failed health check in ``GET /containers/ID/json`` has printed."""
    checks = (response["State"].get("Health") or {}).get("Log") or ()
    failed = [check for check in checks if check.get("ExitCode")]
    if not failed:
        return ""
    output = str(failed[-1].get("Output") or "").lstrip()
    code = failed[-1]["ExitCode"]
    if not output:
        return f"the check exited with {code}, without output"
    return f"the check exited with {code}: {output}" if code in _CANNOT_RUN else output


def gateway_options(response: dict[str, Any]) -> dict[str, str]:
    """Return the options of the endpoint that leads to the ingress network; empty without one."""
    endpoints = (response.get("NetworkSettings", {}).get("Networks") or {}).values()
    all_options = (endpoint.get("DriverOpts") or {} for endpoint in endpoints)
    return next((options for options in all_options if options.get(GATEWAY_OPTION) == "1"), {})


def visited_address(response: dict[str, Any]) -> str:
    """Return the container's address at which ports and domains arrive, "" if it has none."""
    return gateway_options(response).get(ADDRESS_OPTION, "").partition("/")[0]


def check_failure(response: dict[str, Any]) -> FailedCheck:
    """Describe the failed checks in a row; the exit code of the newest says how they fail."""
    checks = (response["State"].get("Health") or {}).get("Log") or ()
    failed = list(takewhile(lambda check: check.get("ExitCode"), reversed(checks)))
    if not failed:
        return FailedCheck()
    began = datetime.fromisoformat(failed[-1]["Start"])
    ended = datetime.fromisoformat(failed[0]["End"])
    code = failed[0]["ExitCode"]
    # No program can exit with a negative code, so such an entry begins with the engine's words.
    is_cut_off = code < 0 and str(failed[0].get("Output")).startswith(_ENGINE_TIMEOUT)
    return FailedCheck(
        lead_ns=round(max(0, (ended - began).total_seconds()) * SECOND_NS),
        is_slow=is_cut_off or code in _TIMED_OUT,
        is_broken=not is_cut_off and code in (*_CANNOT_RUN, *_NOT_STARTED),
    )


def without_secrets(output: str, variables: Iterable[str], contents: Iterable[bytes]) -> str:
    """Return the output of a check without the container's secrets, as managers store errors.

    Secrets are the lines of `contents`, and values of `variables` with ``PASS`` or ``KEY`` in
    names.
    """
    pairs = (one.partition("=") for one in variables)
    hidden = {value for name, _, value in pairs if redacted_option("x", name) == HIDDEN}
    for content in contents:
        hidden.update(line.strip() for line in content.decode(errors="replace").splitlines())
    for value in sorted(hidden, key=len, reverse=True):
        if len(value) >= _SHORTEST_SECRET:
            output = output.replace(value, HIDDEN)
    return str(redacted(output))


def listed_container(entry: dict[str, Any]) -> ObservedContainer:
    """Read an entry of ``GET /containers/json``, which has little more than ID and phase."""
    return ObservedContainer(container_id=entry["Id"], phase=_PHASES.get(entry["State"], "created"))


def is_up_to_date(container: ObservedContainer, entry: dict[str, Any]) -> bool:
    """Whether an entry of ``GET /containers/json`` shows nothing new about `container`.

    Never True for a running one: its health and ports are not in the entry.
    """
    return (
        container.container_id == entry["Id"]
        and container.phase == _PHASES.get(entry["State"])
        and container.phase != "running"
    )


def ports_of(published: dict[str, list[dict[str, str]] | None]) -> tuple[PortConfig, ...]:
    """Read the published ports; an IPv4 and an IPv6 binding of the same port count once."""
    found = set()
    for key, bindings in published.items():
        port, _, protocol = key.partition("/")
        for binding in bindings or ():
            found.add((int(port), _PROTOCOLS[protocol or "tcp"], int(binding["HostPort"])))
    return tuple(
        PortConfig(
            protocol=protocol, target_port=target, published_port=host_port, publish_mode="host"
        )
        for target, protocol, host_port in sorted(found)
    )


def _published(response: dict[str, Any]) -> dict[str, list[dict[str, str]] | None]:
    """Return the ports that are published on the node.

    The engine reports only those that it publishes itself. A container whose default route leads to
    the ingress network has its ports published by ``stack-netd``, as given when it was created.
    """
    settings = response.get("NetworkSettings", {})
    if gateway_options(response):
        return response.get("HostConfig", {}).get("PortBindings") or {}
    return settings.get("Ports") or {}
