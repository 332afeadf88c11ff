"""Copies the values of secrets from a Docker Swarm to a cluster, for ``stack import --secrets``.

Swarm shows a value only to containers. So a temporary service, the *reader*, mounts the secrets on
the manager that the client talks to, and ``exec`` prints them. Swarm keeps such files in memory,
and the output of ``exec`` goes to no log. The reader has an image of its own, so the stack's images
need no shell.
"""

import base64
import signal
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from typing import Final
from urllib.parse import quote

from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Named
from stack.engine_api.docker_phrases import ONLY_LABELS
from stack.engine_api.log_frames import STDOUT, split_frames
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.errors import EngineError, EngineUnreachable, NotFound, StackError

READER_IMAGE: Final = "busybox:1.37"

_READER: Final = "stackyard-secret-reader"
_READER_LABEL: Final = "com.stackyard.secret-reader"
_NEEDS: Final = "--reader-image names another image, which needs sleep, cat and wc"

_START_TIMEOUT_S: Final = 120.0
"""Long enough to pull a small image."""

_STOP_TIMEOUT_S: Final = 30.0
"""The reader is killed without a grace period, so Swarm removes it within seconds."""

_LIFETIME_S: Final = 300
"""The reader's container then ends by itself, even if the client was killed."""

_CHUNK_BYTES: Final = 65_536
_OWNER_MAY_READ: Final = 0o400
_ENDINGS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def is_readable(secret: Named) -> bool:
    """Whether a secret has one value; that of a driver or a template depends on the service."""
    return not (secret["Spec"].get("Driver") or secret["Spec"].get("Templating"))


def read_values(
    swarm: EngineClient, secrets: Sequence[Named], image: str, poller: Poller
) -> dict[str, bytes]:
    """Return the values of secrets by name. The reader is removed, also after an interruption.

    Raises:
        StackError: the reader does not run, or cannot be removed.
    """
    spec = _reader_spec(secrets, _local_id(swarm, image), _own_node_id(swarm))
    with _interruptible():
        try:
            _remove_reader(swarm, poller)  # a client that was killed has left it
            with _uninterrupted():  # or the removal could overtake this request
                service_id, _ = swarm.create_service(spec)
            container = _wait_for_reader(swarm, service_id, image, poller)
            return {one["Spec"]["Name"]: _read(swarm, container, one) for one in secrets}
        finally:
            with _uninterrupted():
                _remove_reader(swarm, poller)


def create_secrets(
    cluster: EngineClient, secrets: Sequence[Named], values: Mapping[str, bytes]
) -> list[str]:
    """Create those secrets that the cluster lacks, and return their names.

    Raises:
        StackError: the cluster has a secret of the same name with another value; none was created.
    """
    present = {one["Spec"]["Name"]: one for one in cluster.files("secret")}
    names = [name for name in values if name in present]
    if others := [name for name in names if not _has_value(cluster, present[name], values[name])]:
        raise StackError(
            f"the cluster already has another value for {', '.join(others)}, so no secret was "
            f"copied: run 'stack secret rm {' '.join(others)}' there, or leave out --secrets"
        )
    created = []
    for secret in secrets:
        name = secret["Spec"]["Name"]
        if name in present:
            continue
        # The imported file declares the secret as external, so it belongs to no stack.
        labels = dict(secret["Spec"].get("Labels") or {})
        labels.pop(NAMESPACE_LABEL, None)
        request = {"Name": name, "Labels": labels, "Data": base64.b64encode(values[name]).decode()}
        cluster.create_file("secret", request)
        created.append(name)
    return created


def _has_value(cluster: EngineClient, secret: Named, value: bytes) -> bool:
    """Compare a value that cannot be read: the cluster refuses an update that would change it."""
    request = {**secret["Spec"], "Data": base64.b64encode(value).decode()}
    try:
        cluster.update_file("secret", secret["ID"], secret["Version"]["Index"], request)
    except EngineError as error:
        if ONLY_LABELS not in str(error):
            raise
        return False
    return True


def _own_node_id(swarm: EngineClient) -> str:
    """Return the manager that the client talks to, as ``exec`` reaches no other node."""
    node = swarm.node(swarm.info()["Swarm"]["NodeID"])
    if node["Spec"].get("Availability") != "active":
        name = node["Description"]["Hostname"]
        raise StackError(
            f"the Swarm manager {name} takes no tasks, and --secrets needs one there: use another "
            f"manager, or run 'docker node update --availability active {name}'"
        )
    return node["ID"]


def _local_id(swarm: EngineClient, image: str) -> str:
    """Return an image's ID if the engine has it, so that Swarm asks no registry; else its name."""
    with suppress(NotFound):
        return str(swarm.request("GET", f"/images/{quote(image, safe='/:@')}/json")["Id"])
    return image


def _reader_spec(secrets: Sequence[Named], image: str, node_id: str) -> Json:
    mounted = [
        {
            "SecretID": secret["ID"],
            "SecretName": secret["Spec"]["Name"],
            "File": {"Name": secret["ID"], "UID": "0", "GID": "0", "Mode": _OWNER_MAY_READ},
        }
        for secret in secrets
    ]
    container = {
        "Image": image,
        "Command": ["sleep"],
        "Args": [str(_LIFETIME_S)],
        "Labels": {_READER_LABEL: "1"},
        "User": "0",
        "ReadOnly": True,
        "Healthcheck": {"Test": ["NONE"]},
        "StopSignal": "SIGKILL",
        "Secrets": mounted,
    }
    template = {
        "ContainerSpec": container,
        "RestartPolicy": {"Condition": "none"},
        "Placement": {"Constraints": [f"node.id=={node_id}"]},
    }
    return {"Name": _READER, "Labels": {_READER_LABEL: "1"}, "TaskTemplate": template}


def _wait_for_reader(swarm: EngineClient, service_id: str, image: str, poller: Poller) -> str:
    """Return the ID of the reader's container once it runs."""
    status: Json = {}

    def failure() -> StackError:
        reason = status.get("Err") or status.get("Message") or "it has no task"
        return StackError(f"cannot run {image} in the Swarm to read secrets: {reason}; {_NEEDS}")

    def is_running() -> bool:
        for task in swarm.tasks({"service": service_id}):
            status.update(task["Status"])
        if status.get("State") in {"failed", "rejected", "complete", "shutdown"}:
            raise failure()
        return status.get("State") == "running"

    poller.wait_until(is_running, failure, _START_TIMEOUT_S)
    return str(status["ContainerStatus"]["ContainerID"])


def _read(swarm: EngineClient, container: str, secret: Named) -> bytes:
    """Return a value. Its length is checked, as a lost connection looks like the output's end."""
    path = f"/run/secrets/{secret['ID']}"
    name = secret["Spec"]["Name"]
    try:
        value = _output(swarm, container, "cat", path)
        counted = _output(swarm, container, "wc", "-c", path)
    except EngineError as error:  # the container may have ended at once
        raise StackError(f"cannot read secret {name}: {error}; {_NEEDS}") from None
    if counted.split() != [str(len(value)).encode(), path.encode()]:
        raise StackError(f"cannot read the whole of secret {name}; {_NEEDS}")
    return value


def _output(swarm: EngineClient, container: str, *command: str) -> bytes:
    request = {"Cmd": command, "AttachStdout": True}
    exec_id = swarm.containers.create_command(container, request)
    stream, received = swarm.containers.start_command(exec_id, tty=False)
    with closing(stream):
        try:
            while chunk := stream.recv(_CHUNK_BYTES):
                received += chunk
        except OSError as error:
            raise EngineUnreachable(f"the connection to the Swarm failed: {error}") from None
    frames, _ = split_frames(received)
    return b"".join(content for number, content in frames if number == STDOUT)


def _remove_reader(swarm: EngineClient, poller: Poller) -> None:
    """Remove the reader if there is one, and wait until its container is gone."""
    query = {"all": 1, "filters": {"label": {_READER_LABEL: True}}}
    with swarm.another() as fresh:  # an interruption may have cut a request short
        try:
            for service in fresh.services({"label": _READER_LABEL}):
                fresh.remove_service(service["ID"])
        except StackError as error:
            error.add_note(f"if the Swarm has the service {_READER}, remove it there")
            raise
        poller.wait_until(
            lambda: not fresh.request("GET", "/containers/json", query),
            lambda: StackError(f"the Swarm has not yet removed the container of {_READER}"),
            _STOP_TIMEOUT_S,
        )


@contextmanager
def _interruptible() -> Iterator[None]:
    """Treat a request to end and a closed terminal like Ctrl-C, so that the cleanup runs."""
    with ExitStack() as undo:
        for kind in _ENDINGS:
            if signal.getsignal(kind) is signal.SIG_DFL:
                signal.signal(kind, signal.default_int_handler)
                undo.callback(signal.signal, kind, signal.SIG_DFL)
        yield


@contextmanager
def _uninterrupted() -> Iterator[None]:
    """Put off the signals that end the command until the block has ended."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, _ENDINGS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
