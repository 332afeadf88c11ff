"""Registry credentials of a stack's services, which are restored with their revision."""

import json

import pytest
from msgspec.structs import replace

from cluster.api.convert.stacks import full_revision_json
from cluster.commands.deployments.stacks import WantedService
from cluster.commands.services import remove_service, roll_back_service
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.services.service import GlobalMode, ServiceMode
from cluster.store.codec import decode_snapshot, encode_snapshot
from tests.unit.cluster.commands.stack_steps import Cluster, service

ONE, TWO, RENEWED = (RegistryAuth(encoded=text) for text in ("b25l", "dHdv", "bmV3"))


def with_login(wanted: WantedService, login: RegistryAuth) -> WantedService:
    return replace(wanted, auth=login, is_auth_given=True)


@pytest.fixture
def cluster() -> Cluster:
    """A stack with an image of one registry in its first revision, and of another in its second."""
    cluster = Cluster()
    cluster.deploy(
        with_login(WantedService(spec=service("shop_web", "one.example/web")), ONE),
        WantedService(spec=service("shop_db", "db")),
    )
    second = cluster.again("shop_web", service("shop_web", "two.example/web"))
    cluster.deploy(with_login(second, TWO))
    return cluster


def test_a_rollback_restores_the_credentials_of_each_registry(cluster: Cluster) -> None:
    cluster.roll_back(1)
    web = cluster.service("shop_web")
    assert (web.registry_auth, web.previous_registry_auth) == (ONE, TWO)
    cluster.roll_back(2)
    web = cluster.service("shop_web")
    assert (web.registry_auth, web.previous_registry_auth) == (TWO, ONE)


def test_an_image_without_credentials_gets_none_by_a_rollback(cluster: Cluster) -> None:
    private = cluster.again("shop_db", service("shop_db", "one.example/db"))
    cluster.deploy(with_login(private, ONE))
    cluster.roll_back(1)
    assert cluster.service("shop_db").registry_auth is None


def test_a_restored_service_gets_its_credentials_back(cluster: Cluster) -> None:
    cluster(remove_service, "shop_web")
    cluster.roll_back(1)
    assert cluster.service("shop_web").registry_auth == ONE


def test_a_service_whose_mode_changed_gets_its_credentials_back(cluster: Cluster) -> None:
    cluster(remove_service, "shop_web")
    everywhere = ServiceMode(global_=GlobalMode())
    wanted = replace(service("shop_web", "two.example/web"), mode=everywhere)
    cluster.deploy(WantedService(spec=wanted))
    cluster.roll_back(1)
    assert cluster.service("shop_web").spec.mode_name == "replicated"
    assert cluster.service("shop_web").registry_auth == ONE


def test_a_rollback_uses_renewed_credentials(cluster: Cluster) -> None:
    again = cluster.again("shop_web", service("shop_web", "two.example/web"))
    cluster.deploy(with_login(again, RENEWED))
    assert cluster.numbers() == [1, 2], "a login alone is no revision"
    cluster.deploy(cluster.again("shop_web", service("shop_web", "one.example/web")))
    cluster.roll_back(2)
    assert cluster.service("shop_web").registry_auth == RENEWED


def test_credentials_are_in_snapshots_and_never_shown(cluster: Cluster) -> None:
    state = decode_snapshot(encode_snapshot(cluster.state))
    first, second = state.revisions_of("shop")
    assert (first.login_of("shop_web"), second.login_of("shop_web")) == (ONE, TWO)
    assert first.login_of("shop_db") is None
    shown = json.dumps([full_revision_json(state, one) for one in (first, second)], default=str)
    assert "two.example/web" in shown
    for text in (shown, repr(first), repr(second)):
        assert not any(login.encoded in text for login in (ONE, TWO))


@pytest.mark.parametrize("of_stack", [True, False])
def test_a_rollback_keeps_the_newer_login_of_a_registry(cluster: Cluster, of_stack: bool) -> None:
    third = cluster.again("shop_web", service("shop_web", "two.example/web:3"))
    cluster.deploy(with_login(third, RENEWED))
    if of_stack:
        cluster.roll_back(2)
    else:
        cluster(roll_back_service, "shop_web", cluster.service("shop_web").meta.version)
    web = cluster.service("shop_web")
    assert (web.spec.image, web.registry_auth) == ("two.example/web", RENEWED)
