"""When a preview ends, what goes with it, and when its name is free again."""

import pytest
from msgspec.structs import replace

from cluster.commands.deployments.leases import release_lease, take_lease
from cluster.commands.services import remove_service
from cluster.errors import FailedPrecondition
from cluster.features.previews import rules
from cluster.model.images.pushed_image import ImageBuild, PushedImage, stored_name
from cluster.model.networks.network import NetworkSpec
from cluster.model.services.secrets_configs import SecretSpec
from cluster.model.units import SECOND_NS
from stack.engine_api.packs import repository_of
from tests.unit.cluster.features.previews.previews import (
    LIFETIME_S,
    WANTED,
    Model,
    labels,
    service,
    volume,
)


@pytest.fixture
def model() -> Model:
    made = Model()
    for name, preview in (("shop", None), ("pr", WANTED)):
        made.deploy(
            name,
            service(name, volume(f"{name}_data", name)),
            networks=(NetworkSpec(name=f"{name}_net", driver="overlay", labels=labels(name)),),
            secrets=(SecretSpec(name=f"{name}_key", data=b"x", labels=labels(name)),),
            preview=preview,
        )
    return made


def has_ended(model: Model) -> bool:
    model.write(rules.expire_preview)
    return model.stack("pr").preview.has_ended


def test_each_deployment_moves_the_expiry_and_the_audit_log_records_it(model: Model) -> None:
    model.wait(LIFETIME_S - 10)
    model.deploy("pr")  # as a client does that knows no previews
    model.wait(LIFETIME_S - 10)
    assert not has_ended(model)
    model.wait(10)
    assert has_ended(model)
    [entry] = model.state.audit
    assert (entry.action, entry.stack) == ("preview expire", "pr")
    assert {(one.deed, one.kind) for one in entry.changes} == {
        ("removed", "preview"),
        ("removed", "service"),
    }


def test_a_preview_without_services_outlives_its_lease_and_waits_for_it(model: Model) -> None:
    model.write(lambda tx: remove_service(tx, "pr_web"))
    lease = {"holder": "ci", "token": "t", "seconds": 600, "new_id": model.new_id}
    model.write(lambda tx: take_lease(tx, "pr", **lease))
    model.wait(LIFETIME_S)
    assert not has_ended(model)
    model.write(lambda tx: release_lease(tx, "pr", "t"))
    assert has_ended(model)
    with pytest.raises(FailedPrecondition, match="still being removed"):
        model.write(lambda tx: take_lease(tx, "pr", **lease))


def test_nothing_stays_in_the_state_and_an_ordinary_stack_can_have_the_name(model: Model) -> None:
    model.remove("pr", "h1", "h2")
    state = model.state
    objects = (*state.services, *state.networks, *state.secrets)
    assert [one.spec.name for one in objects] == ["shop_web", "shop_net", "shop_key"]
    assert [one.name for one in state.stacks] == ["shop"]  # and no place among the removed ones
    assert {one.stack for one in state.revisions} == {"shop"}
    model.deploy("pr", service("pr"))
    assert model.stack("pr").preview is None


def test_a_volume_goes_only_with_both_the_name_and_the_label(model: Model) -> None:
    model.report("h2", pr_data="pr", pr_by_hand="", shop_data="shop", mislabelled="pr")
    assert rules.volumes_to_remove(model.stack("pr"), model.state.node("h2")) == []
    model.remove("pr")
    assert rules.volumes_to_remove(model.stack("pr"), model.state.node("h2")) == ["pr_data"]


def test_the_name_stays_reserved_while_an_absent_node_has_its_data(model: Model) -> None:
    model.report("h2", pr_data="pr")
    model.set_node("h2", "down")
    model.remove("pr", "h1")
    with pytest.raises(FailedPrecondition, match="node h2 has its volumes"):
        model.begin("pr")
    with pytest.raises(FailedPrecondition, match="still being removed"):
        model.deploy("pr", service("pr"))


def test_late_steps_of_a_removal_leave_a_new_preview_of_that_name_alone(model: Model) -> None:
    model.set_node("h2", "down")
    model.remove("pr", "h1")
    former = model.stack("pr")
    model.deploy("pr", service("pr"), preview=WANTED)
    new = model.stack("pr")
    model.write(lambda tx: rules.note_cleaned(tx, former, "h2"))
    model.write(lambda tx: rules.clear_state(tx, "pr"))
    model.write(lambda tx: rules.finish_removal(tx, "pr"))
    assert model.stack("pr") == new


def test_after_a_restore_only_what_is_older_than_the_backup_goes(model: Model) -> None:
    model.report("h1", pr_data="pr")
    model.wait(10 * LIFETIME_S)
    model.report("h2")
    model.write(rules.end_restored)
    model.report("h2", pr_data="pr")  # of an ordinary stack that has had the name since
    found = [rules.volumes_to_remove(model.stack("pr"), node) for node in model.state.nodes]
    assert found == [["pr_data"], []]


def test_only_images_that_were_pushed_for_the_preview_alone_go(model: Model) -> None:
    def image(name: str, digit: str, *stacks: str, age_s: int = 0) -> PushedImage:
        at = model.now - age_s * SECOND_NS
        builds = tuple(ImageBuild(stack=stack, at=at) for stack in stacks)
        return PushedImage(name=name, digest=f"sha256:{digit * 64}", pushed_at=at, builds=builds)

    files = image("", "7")
    going = [
        image("pr-web:preview", "1", "pr"),
        image("pr-same:preview", "2", "pr"),
        replace(files, name=stored_name(repository_of("pr"), files.digest)),
    ]
    staying = [
        image("shop-web:latest", "2", "shop"),
        image("explicit:latest", "3"),
        image("both:latest", "4", "pr", "shop"),
        image("earlier:latest", "5", "pr", age_s=3600),
        image("borrowed:latest", "6", "pr"),
        replace(files, name=stored_name(repository_of("shop"), files.digest)),
    ]
    for name, used in (("a", staying[0]), ("b", staying[4])):
        model.deploy(name, service(name, image=f"{used.name}@{used.digest}"))
    assert rules.images_to_remove(model.state, "pr", [*going, *staying]) == going


def test_a_node_that_was_down_all_the_time_is_not_waited_for(model: Model) -> None:
    model.set_node("h2", "down")
    model.begin("late")
    model.remove("late", "h1")
    assert model.stack("late") is None
