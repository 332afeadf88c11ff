"""Atomic deployments while leaders change: everything is kept, or everything is rolled back."""

import random

import pytest

from cluster.commands.deployments.rollbacks import find_revision
from cluster.errors import InvalidArgument
from cluster.model.ids import ServiceId
from cluster.model.networks.network import NetworkSpec
from cluster.model.services.secrets_configs import SecretSpec
from tests.simulation.simulated_stack import LABELS, Stack
from tools.support.builders import make_network, make_service
from tools.support.random_cases import seeds, variants_after

GOOD = ("good:1", "good:2", "good:3", "once")
BAD = ("crashing", "missing", "slow", "unplaceable")
NAMES = ("shop_a", "shop_b", "shop_c")
INGRESS = make_network("ingress", subnet="10.255.0.0/16", is_ingress=True)


@pytest.mark.parametrize("seed", variants_after(2, seeds(20)))
def test_a_deployment_is_kept_or_rolled_back_completely(seed: int) -> None:
    rng = random.Random(seed)
    stack = Stack()
    stack.deploy(dict.fromkeys(NAMES, "good:1"))
    stack.wait(rng)
    assert stack.rollout.state == "held"
    good = stack.images()
    for _ in range(4):
        changed = rng.sample(NAMES, rng.randint(1, 3))
        images = {name: rng.choice(GOOD if rng.random() < 0.7 else BAD) for name in changed}
        stack.deploy(images)
        if rng.random() < 0.3:  # another deployment before the first one is decided
            stack.model.run_for(rng.uniform(0, 3))
            again = {name: rng.choice(GOOD) for name in changed}
            stack.deploy(again)
            images = again
        stack.wait(rng)
        is_bad = bool(set(images.values()) & set(BAD))
        wanted = good if is_bad else {**good, **images}
        assert stack.rollout.state == ("back" if is_bad else "held"), stack.rollout
        assert stack.images() == wanted
        assert stack.all_run()
        good = wanted


@pytest.mark.parametrize("seed", variants_after(2, seeds(10)))
def test_a_first_deployment_is_kept_or_removed_completely(seed: int) -> None:
    rng = random.Random(seed)
    stack = Stack()
    images = {name: rng.choice((*GOOD, *BAD)) for name in NAMES}
    network = NetworkSpec(name="shop_net", labels=LABELS, driver="overlay")
    secret = SecretSpec(name="shop_pass", labels=LABELS, data=b"x")
    stack.deploy(images, networks=(network,), secrets=(secret,))
    stack.wait(rng)
    state = stack.model.state
    if set(images.values()) & set(BAD):
        assert stack.rollout.state == "back"
        assert not [*state.services, *state.tasks, *state.networks, *state.secrets]
    else:
        assert stack.rollout.state == "held"
        assert stack.images() == images
        assert find_revision(state, "shop", 1).number == 1


@pytest.mark.parametrize(
    ("image", "failure", "reason"),
    [
        ("missing", "failed", "shop_a: a task cannot run: No such image: missing"),
        ("crashing", "failed", "shop_a: a task failed 3 times: task: non-zero exit (1)"),
        ("unplaceable", "unschedulable", "shop_a: no suitable node"),
        ("slow", "timed out", "not running after 60 s; shop_a: 0/2 running"),
    ],
)
def test_the_reason_of_a_rollback_is_recorded(image: str, failure: str, reason: str) -> None:
    stack = Stack()
    stack.deploy({"shop_a": image, "shop_b": "good:1"})
    stack.wait(random.Random(1))
    assert stack.rollout.failure == failure
    assert stack.rollout.reason.startswith(reason)
    last = list(stack.model.state.audit)[-1]
    assert (last.author.name, last.action) == ("the cluster itself", "stack rollback")


def test_a_failure_after_the_stable_time_does_not_roll_back() -> None:
    stack = Stack()
    stack.deploy({"shop_a": "good:1"})
    stack.wait(random.Random(1))
    stack.deploy({"shop_a": "late"})
    stack.wait(random.Random(1))
    # it ran for longer than the five seconds that were asked for
    assert stack.rollout.state == "held"


@pytest.mark.parametrize(("former", "later"), [("shop_a", "shop_b"), ("shop_b", "shop_a")])
def test_a_moved_port_returns_in_a_rollback(former: str, later: str) -> None:
    stack = Stack(INGRESS)
    stack.deploy({former: "good:1", later: "good:1"}, published=former)
    stack.wait(random.Random(1))
    assert stack.all_run()
    stack.deploy({former: "good:2", later: "crashing"}, published=later)
    assert [port.published_port for port in stack.ports_of(later)] == [8080]
    stack.wait(random.Random(1))
    assert stack.rollout.state == "back", stack.rollout
    assert [port.published_port for port in stack.ports_of(former)] == [8080]
    assert not stack.ports_of(later)
    assert stack.all_run()


@pytest.mark.parametrize("image", ["good:2", "crashing"])
def test_a_removed_service_returns_with_its_port_in_a_rollback(image: str) -> None:
    stack = Stack(INGRESS)
    stack.deploy({"shop_a": "good:1", "shop_b": "good:1"}, published="shop_a")
    stack.wait(random.Random(1))
    giving_way = (ServiceId(stack.id_of("shop_a")),)
    stack.deploy({"shop_c": image}, published="shop_c", giving_way=giving_way)
    stack.wait(random.Random(1))
    is_bad = image == "crashing"
    assert stack.rollout.state == ("back" if is_bad else "held"), stack.rollout
    holder = "shop_a" if is_bad else "shop_c"
    assert set(stack.images()) == {holder, "shop_b"}
    assert [port.published_port for port in stack.ports_of(holder)] == [8080]
    assert stack.all_run()


def test_a_rollback_after_an_automatic_one_does_not_return_to_the_failed_release() -> None:
    rng = random.Random(0)
    stack = Stack()
    for image in (GOOD[0], GOOD[1], BAD[0]):
        stack.deploy(dict.fromkeys(NAMES, image))
        stack.wait(rng)
    assert stack.numbers_and_notes()[-1] == (4, "back to 2, as 3 failed")
    assert find_revision(stack.model.state, "shop", 0).number == 2


NET = NetworkSpec(name="shop_net", labels=LABELS, driver="overlay")


@pytest.mark.parametrize("seed", seeds(8))
def test_surplus_objects_are_removed_only_if_the_deployment_is_kept(seed: int) -> None:
    rng = random.Random(seed)
    stack = Stack()
    stack.deploy(dict.fromkeys(NAMES, "good:1"), networks=(NET,))
    stack.wait(rng)
    before = stack.images()
    image = rng.choice((*GOOD[1:], *BAD))
    stack.deploy({"shop_a": image}, surplus=("shop_b", "shop_c", "shop_net"))
    assert stack.images() == {**before, "shop_a": image}, "nothing goes before it is decided"
    stack.wait(rng)
    if image in BAD:
        assert stack.images() == before
        assert stack.model.state.network_by_name("shop_net") is not None
        assert stack.numbers_and_notes()[-1][1] == "back to 1, as 2 failed"
        return
    assert stack.images() == {"shop_a": image}
    stack.go_on(rng, lambda: not stack.rollout.is_pruning)
    assert stack.model.state.network_by_name("shop_net") is None
    assert stack.numbers_and_notes() == [(1, ""), (2, ""), (3, "pruned")]
    pruned = [one for one in stack.model.state.audit if one.action == "stack prune"]
    assert {one.author.name for one in pruned} == {"the cluster itself"}


def test_a_failing_surplus_service_does_not_cause_a_rollback() -> None:
    stack = Stack()
    stack.deploy({"shop_a": "good:1", "shop_b": "good:1"})
    stack.wait(random.Random(1))
    stack.model.change_image(stack.id_of("shop_b"), "missing")
    stack.deploy({"shop_a": "good:2"}, surplus=("shop_b",))
    stack.wait(random.Random(1))
    assert stack.rollout.state == "held", stack.rollout
    assert stack.images() == {"shop_a": "good:2"}


def test_pruning_waits_for_the_remaining_services() -> None:
    stack = Stack()
    stack.deploy({"shop_a": "good:1", "shop_b": "good:1"})
    stack.wait(random.Random(1))
    stack.deploy({}, surplus=("shop_b",))
    assert set(stack.images()) == {"shop_a", "shop_b"}
    stack.wait(random.Random(1))
    assert set(stack.images()) == {"shop_a"}


def test_a_surplus_network_that_is_needed_again_is_kept() -> None:
    stack = Stack()
    stack.deploy({"shop_a": "good:1"}, networks=(NET,))
    stack.wait(random.Random(1))
    stack.deploy({"shop_a": "good:2"}, surplus=("shop_net",))
    network = stack.model.state.network_by_name("shop_net")
    assert network is not None
    joined = make_service("other", networks=(network.id,))
    stack.model.put(joined)
    stack.wait(random.Random(1))
    assert stack.rollout.state == "held"
    assert not stack.rollout.is_pruning
    assert stack.model.state.network_by_name("shop_net") is not None


@pytest.mark.parametrize(
    ("name", "said"), [("other", "its label says"), ("shop_a", "both updates and removes")]
)
def test_foreign_and_deployed_objects_are_not_surplus(name: str, said: str) -> None:
    stack = Stack()
    stack.deploy({"shop_a": "good:1"})
    stack.model.put(make_service("other"))
    with pytest.raises(InvalidArgument, match=said):
        stack.deploy({"shop_a": "good:2"}, surplus=(name,))


def test_a_rollback_that_has_worked_is_not_called_failed() -> None:
    stack = Stack()
    for image in ("good:1", "crashing"):
        stack.deploy({"shop_a": image})
        stack.wait(random.Random(0))
    stack.model.kill_container(stack.model.running(stack.id_of("shop_a"))[0])
    stack.deploy({"shop_a": "good:2"})
    assert stack.numbers_and_notes()[2:] == [(3, "back to 1, as 2 failed"), (4, "")]


@pytest.mark.parametrize(("image", "note"), [("good:1", ""), ("unplaceable", "after 1 failed")])
def test_a_revision_is_not_blamed_for_lost_nodes(image: str, note: str) -> None:
    stack = Stack()
    stack.deploy({"shop_a": image})
    stack.model.run_for(3)
    for name in ("n1", "n2"):
        stack.model.lose_node(name)
    stack.model.run_for(1)
    stack.deploy({"shop_a": "good:2"})
    assert stack.numbers_and_notes()[-1] == (2, note)
