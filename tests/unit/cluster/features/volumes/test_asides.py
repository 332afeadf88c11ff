"""Data that a restore has set aside expires only while nothing uses it."""

from msgspec.structs import replace

from cluster.features.volumes.asides import ASIDE_NS, aside_labels, expired_asides
from cluster.model.services.container import ContainerSpec, Mount
from cluster.model.services.service import TaskSpec
from cluster.model.units import after
from cluster.model.volumes.volume import NodeVolume
from tools.support.builders import make_node, make_service, make_state, seconds

ASIDE = "data-aside-20260131-140200"


def test_an_aside_outlives_its_time_while_a_service_mounts_it() -> None:
    restored_at = seconds(1000)
    volume = NodeVolume(name=ASIDE, labels=aside_labels("data", "shop", restored_at, together=1))
    node = replace(make_node("n1"), volumes=(volume,))

    def expired_while_mounting(name: str) -> list[str]:
        mount = Mount(type="volume", source=name, target="/v")
        template = TaskSpec(container_spec=ContainerSpec(image="i", mounts=(mount,)))
        plain = make_service("reader")
        service = replace(plain, spec=replace(plain.spec, task_template=template))
        expired = expired_asides(make_state(node, service), after(restored_at, ASIDE_NS))
        return [aside.name for aside in expired]

    assert expired_while_mounting("data") == [ASIDE]
    assert expired_while_mounting(ASIDE) == []
