"""The volumes of a service."""

import time

from cluster.model.ids import ServiceId
from cluster.model.meta import Meta
from cluster.model.services.container import ContainerSpec, Mount
from cluster.model.services.service import (
    GlobalMode,
    ReplicatedMode,
    Service,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from cluster.model.tasks.volume_mounts import volumes_of_service


def service(mode: ServiceMode, *sources: str) -> Service:
    mounts = tuple(Mount(source=source, target=f"/{source}") for source in sources)
    template = TaskSpec(container_spec=ContainerSpec(image="i", mounts=mounts))
    spec = ServiceSpec(name="web", mode=mode, task_template=template)
    return Service(id=ServiceId("s"), meta=Meta(), spec=spec, spec_version=1)


def replicated(replicas: int) -> ServiceMode:
    return ServiceMode(replicated=ReplicatedMode(replicas=replicas))


def test_templates_give_each_slot_its_own_volumes() -> None:
    sources = ("data", "{{.Task.Slot}}")
    assert volumes_of_service(service(replicated(3), *sources)) == {"data", "1", "2", "3"}
    assert volumes_of_service(service(replicated(0), *sources)) == {"data", "1"}
    assert volumes_of_service(service(ServiceMode(global_=GlobalMode()), "data")) == {"data"}


def test_the_volumes_of_many_slots_are_found_quickly() -> None:
    many = service(replicated(100_000), *(f"data-{number}" for number in range(100)))
    start = time.thread_time()
    assert len(volumes_of_service(many)) == 100
    assert time.thread_time() - start < 1
