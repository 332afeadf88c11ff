"""The rules of `cluster.rules.engine_limits` against a real engine."""

import contextlib
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.engine.api_version import parse_version
from cluster.errors import ClusterError
from cluster.executor.payloads.create_payload import create_payload
from cluster.model.ids import ClusterId, NodeId, ServiceId, TaskId
from cluster.model.meta import Meta
from cluster.model.nodes.node import NodeDescription
from cluster.model.services.service import ServiceSpec, task_extensions
from cluster.model.tasks.task import Task
from cluster.rules.extensions import decode_extensions
from cluster.rules.services import service_problems
from stack.compose.loader import load
from stack.compose.source import Source, SourceFile
from stack.translate.stack_spec import stack_spec
from tests.integration.conftest import IMAGE, RealEngine
from tests.unit.cluster.rules.slips import FAILING, web
from tools.lab.host import LabError

pytestmark = pytest.mark.timeout(300)

AT_THE_LIMITS = """\
cap_drop: [ALL]
cap_add: [net_admin, CAP_CHOWN]
cpus: 0.5
mem_limit: 64m
memswap_limit: 64m
oom_score_adj: 1000
working_dir: /tmp
tmpfs: ["/run:rw,noexec,nosuid,size=1m,uid=1000"]
ulimits: {nofile: {soft: 1024, hard: 1024}, core: 0}
sysctls: {net.core.somaxconn: 1024, kernel.shmmni: 4096, fs.mqueue.msg_max: 10}
security_opt: [no-new-privileges:true, systempaths=unconfined]
logging: {driver: json-file, options: {max-size: 1m, mode: non-blocking, tag: a}}
"""


def spec_of(file: str) -> ServiceSpec:
    text = file.replace("image: i\n", f"image: {IMAGE}\n    entrypoint: ['true']\n").encode()
    source = Source((SourceFile("a.yml", text),), "/srv/limits", {}, read_file=lambda _: b"a")
    (request,) = stack_spec(load(source).compose).services
    return msgspec.convert(request, ServiceSpec)


def starts(engine: RealEngine, spec: ServiceSpec) -> bool:
    """Whether the engine starts the container that the executor asks it for."""
    extensions = task_extensions(decode_extensions(spec.labels), ())
    task = Task(
        id=TaskId("t"),
        meta=Meta(),
        service_id=ServiceId("s"),
        service_name=spec.name,
        slot=1,
        node_id=NodeId("n"),
        spec=replace(spec.task_template, extensions=extensions),
    )
    version = parse_version(engine.api("GET", "/version")["ApiVersion"])
    made = None
    try:
        body = create_payload(task, NodeDescription(), ClusterId("limits"), version)
        if body["HostConfig"]["NetworkMode"] == "bridge":
            body["HostConfig"]["NetworkMode"] = "none"  # it starts faster
        body["HostConfig"].setdefault("Mounts", []).extend(files_of(spec))
        made = engine.api("POST", "/containers/create", body)
        engine.api("POST", f"/containers/{made['Id']}/start")
    except (ClusterError, LabError) as error:
        print(error)
        return False
    finally:
        if made is not None:
            engine.api("DELETE", f"/containers/{made['Id']}?force=1")
        with contextlib.suppress(LabError):
            engine.api("DELETE", "/volumes/limits_data")
    return True


def files_of(spec: ServiceSpec) -> Iterator[dict[str, Any]]:
    container = spec.task_template.container_spec
    for directory, files in (("/run/secrets/", container.secrets), ("", container.configs)):
        for one in files:
            yield {"Type": "bind", "Source": "/etc/passwd", "Target": directory + one.file.name}


def test_the_engine_starts_what_the_rules_accept_and_nothing_that_they_refuse(
    engine: RealEngine,
) -> None:
    accepted = spec_of(web("", "", AT_THE_LIMITS).file)
    assert list(service_problems(accepted)) == []
    assert starts(engine, accepted)
    has_swap_limit = engine.api("GET", "/info")["SwapLimit"]  # else the engine drops the setting
    slips = [one for one in FAILING if has_swap_limit or "memswap" not in one.key]
    assert [slip for slip in slips if starts(engine, spec_of(slip.file))] == []
