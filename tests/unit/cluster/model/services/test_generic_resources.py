import pytest

from cluster.model.services.generic_resources import GenericPool, amounts_of
from cluster.model.services.resources import DiscreteResource, GenericResource, NamedResource


def discrete(kind: str, number: int) -> GenericResource:
    return GenericResource(discrete_resource_spec=DiscreteResource(kind=kind, value=number))


def named(kind: str, *names: str) -> tuple[GenericResource, ...]:
    return tuple(
        GenericResource(named_resource_spec=NamedResource(kind=kind, value=name)) for name in names
    )


def test_a_number_is_taken_from_a_number() -> None:
    stock = GenericPool([discrete("ssd", 3)])
    wanted = amounts_of([discrete("ssd", 2)])
    assert stock.covers(wanted)
    assert stock.take(wanted) == (discrete("ssd", 2),)
    assert not stock.covers(wanted)
    assert stock.covers(amounts_of([discrete("ssd", 1)]))


def test_a_number_of_named_resources_is_assigned_in_the_order_of_names() -> None:
    stock = GenericPool(named("gpu", "c", "a", "b"))
    assert stock.take(amounts_of([discrete("gpu", 2)])) == named("gpu", "a", "b")
    assert stock.take(amounts_of([discrete("gpu", 1)])) == named("gpu", "c")
    assert not stock.covers(amounts_of([discrete("gpu", 1)]))


def test_a_requested_name_must_be_free() -> None:
    stock = GenericPool(named("gpu", "a", "b"))
    wanted = amounts_of(named("gpu", "b"))
    assert stock.take(wanted) == named("gpu", "b")
    assert not stock.covers(wanted)
    assert stock.covers(amounts_of([discrete("gpu", 1)]))
    assert not stock.covers(amounts_of([*named("gpu", "a"), discrete("gpu", 1)]))


def test_resources_of_running_tasks_are_not_free() -> None:
    stock = GenericPool([*named("gpu", "a", "b"), discrete("ssd", 1)])
    stock.hold([*named("gpu", "a"), discrete("ssd", 1)])
    assert stock.take(amounts_of([discrete("gpu", 1)])) == named("gpu", "b")
    assert not stock.covers(amounts_of([discrete("ssd", 1)]))


def test_resources_of_the_old_task_can_be_taken_over() -> None:
    stock = GenericPool(named("gpu", "a"))
    stock.hold(named("gpu", "a"))
    wanted = amounts_of([discrete("gpu", 1)])
    allowed = GenericPool(named("gpu", "a"))
    assert not stock.covers(wanted)
    assert stock.covers(wanted, allowed)
    assert stock.take(wanted, allowed) == named("gpu", "a")


@pytest.mark.parametrize("wanted", [[discrete("fpga", 1)], named("ssd", "x")])
def test_missing_resources_are_not_covered(wanted: list[GenericResource]) -> None:
    assert not GenericPool([discrete("ssd", 9)]).covers(amounts_of(wanted))


def test_empty_resources_request_nothing() -> None:
    assert not amounts_of([GenericResource(), discrete("ssd", 0)])
