"""Devices that a service requests, counted as generic resources."""

import pytest

from cluster.model.services.generic_resources import (
    NO_GENERIC,
    GenericAmounts,
    GenericPool,
    amounts_of,
    claims_of,
    kind_of,
    shared_kinds_of,
    with_names,
)
from cluster.model.services.resources import DiscreteResource, GenericResource, NamedResource
from cluster.model.services.service import TaskExtensions, TaskSpec
from stack.engine_api.extensions import ContainerExtensions, DeviceRequest


def request(count: int = 0, *names: str, of: tuple[str, ...] = ("gpu",)) -> DeviceRequest:
    return DeviceRequest(count=count, device_ids=names, capabilities=of)


def spec(*requests: DeviceRequest) -> TaskSpec:
    container = ContainerExtensions(device_requests=requests)
    return TaskSpec(extensions=TaskExtensions(container=container))


def named(*names: str, kind: str = "gpu") -> tuple[GenericResource, ...]:
    return tuple(
        GenericResource(named_resource_spec=NamedResource(kind=kind, value=name)) for name in names
    )


@pytest.mark.parametrize(
    ("asked", "kind"),
    [
        (DeviceRequest(capabilities=("nvidia", "gpu")), "gpu"),
        (DeviceRequest(capabilities=("tpu", "compute"), driver="google"), "tpu"),
        (DeviceRequest(driver="fpga"), "fpga"),
    ],
)
def test_the_kind_comes_from_driver_and_capabilities(asked: DeviceRequest, kind: str) -> None:
    assert kind_of(asked) == kind


def test_requests_for_a_number_or_a_name_are_exclusive_and_all_devices_are_shared() -> None:
    asked = spec(request(2), request(1), request(0, "a"), request(1, of=("tpu",)), request(-1))
    wanted = GenericAmounts(numbers={"gpu": 3, "tpu": 1}, names={"gpu": ("a",)})
    assert amounts_of(claims_of(asked)) == wanted
    assert shared_kinds_of(asked) == ("gpu",)
    for nothing in (TaskSpec(), spec(request(0)), spec(request(-1))):
        assert amounts_of(claims_of(nothing)) == NO_GENERIC
    assert shared_kinds_of(TaskSpec()) == ()


def test_assigned_devices_are_in_the_request_to_the_driver() -> None:
    asked = request(0, "b"), request(1), request(2), request(-1), request(1, of=("tpu",))
    counted = GenericResource(discrete_resource_spec=DiscreteResource(kind="tpu", value=1))
    assert with_names(asked, (*named("a", "b", "c", "d"), counted)) == (
        request(0, "b"),
        request(0, "a"),
        request(0, "c", "d"),
        request(-1),
        request(1, of=("tpu",)),
    )
    assert with_names(asked, ()) == asked


def wants(*requests: DeviceRequest) -> GenericAmounts:
    return amounts_of(claims_of(spec(*requests)))


@pytest.mark.parametrize(
    ("declared", "second"),
    [
        ((GenericResource(discrete_resource_spec=DiscreteResource(kind="gpu", value=2)),), "1"),
        (named("GPU-z", "GPU-a"), "GPU-a"),
    ],
)
def test_an_index_reserves_that_device_once(declared, second: str) -> None:
    pool = GenericPool(declared)
    assert pool.covers(wants(request(0, "0", "1")))
    assert not any(pool.covers(wants(request(0, name))) for name in ("2", "01", "-1", "GPU-x"))
    assert not pool.covers(wants(request(0, "0"), request(2)))
    given = pool.take(wants(request(0, "1")))
    assert with_names([request(0, "1")], given) == (request(0, second),)
    under_a_new_leader = GenericPool(declared)
    assert under_a_new_leader.covers(amounts_of(given))
    under_a_new_leader.hold(given)
    for left in (pool, under_a_new_leader):
        for refused in (request(0, "1"), request(0, second), request(2)):
            assert not left.covers(wants(refused))
        assert left.covers(wants(request(0, "0")))
        assert left.covers(wants(request(1)))
        assert left.covers(wants(request(0, "1")), GenericPool(given))  # for its replacement
    assert pool.take(wants(request(0, "1")), GenericPool(given)) == given
    assert pool.covers(wants(request(1)))
