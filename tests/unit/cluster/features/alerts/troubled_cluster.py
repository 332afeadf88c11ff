"""A cluster with many kinds of problems. This module also runs in a checkout of 0.7.0."""

import json

from msgspec.structs import replace

from cluster.features.alerts.findings import receiver_findings
from cluster.features.backups.findings import backup_findings
from cluster.features.doctor.findings.cluster import findings
from cluster.features.proxy.findings import proxy_findings
from cluster.model.cluster import AlertReceiver
from cluster.model.messages.diagnosis import Amount, FillingDisk, Finding, PeerReach
from cluster.model.meta import Meta
from cluster.model.services.container import Mount, VolumeOptions
from cluster.model.services.service import UpdateStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.token import DeployToken
from cluster.model.volumes.volume import VolumeHome
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL
from tests.unit.cluster.dispatcher.peers import CLUSTER
from tests.unit.cluster.features.doctor.node_responses import A, B, node, response
from tests.unit.cluster.features.proxy.proxy_objects import CADDY
from tools.support.builders import make_service, make_state, make_task, seconds

DAY_S = 86_400


def troubles(days: int = 0) -> list[Finding]:
    """Return the doctor's findings; their numbers and words change with the `days`."""
    now = seconds((99 + days) * DAY_S)
    routes = json.dumps({"http": [{"name": "shop.test", "port": 80}]})
    web = make_service("shop_web", labels={NAMESPACE_LABEL: "shop", EXTENSION_LABEL: routes})
    options = VolumeOptions(labels=BackupPolicy(backups=1).labels())
    mounts = (Mount(type="volume", source="uploads", target="/d", volume_options=options),)
    template = web.spec.task_template
    template = replace(template, container_spec=replace(template.container_spec, mounts=mounts))
    web = replace(web, spec=replace(web.spec, task_template=template))
    undone = UpdateStatus(state="rollback_completed", unreported_error="it exited")
    cluster = replace(
        CLUSTER,
        receivers={"other": AlertReceiver(url="other", error="it is gone")},
        volume_homes={"uploads": VolumeHome(node_id="a", node_name="a", backup_error="no room")},
    )
    state = make_state(
        cluster,
        A,
        B,
        node("c", 3, state="down"),
        CADDY,
        web,
        replace(make_service("worker"), update_status=undone),
        make_task("w", web, state=TaskState.PENDING, error="no suitable node"),
        DeployToken(
            id="t", meta=Meta(), name="ci", digest="", stacks=(), until=seconds(100 * DAY_S)
        ),
    )
    free = Amount(size_bytes=10 - days)
    disk = FillingDisk(directory="/var/lib/docker", total=Amount(size_bytes=100), free=free)
    of_a = response(PeerReach(index=2), offset_s=40 + days, firewall=("strict", "open"))
    content = replace(of_a.content, filling_disks=(disk,), full_disks={"/srv": 10**6})
    responses = {A.id: replace(of_a, content=content), B.id: response(PeerReach(index=1))}
    further = [
        *receiver_findings(state, now),
        *proxy_findings(state, now),
        *backup_findings(state, now, lambda *_, **__: ""),
    ]
    return list(findings(state, responses, now, further=further))
