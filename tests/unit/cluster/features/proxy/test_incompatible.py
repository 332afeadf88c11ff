"""The proxies in the recorded states of 0.3.0 and 0.4.0 get nothing until they are replaced."""

import asyncio
import json
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.commands.deployments.rollbacks import find_revision, restore_revision
from cluster.commands.services import with_spec
from cluster.features.proxy import rules, storage
from cluster.features.proxy.deliveries import running_replicas
from cluster.features.proxy.leader import ProxyKeeper
from cluster.model.services.endpoint import ServiceEndpoint
from cluster.model.services.service import Service
from cluster.model.tasks.task import ContainerStatus
from cluster.store.migrations import migrate
from cluster.store.proxy import has_incompatible_proxy
from cluster.store.transaction import Transaction
from stack.engine_api.proxy import (
    FILES_LABEL,
    INCOMPATIBLE,
    OUTDATED,
    SERVICE,
    STACK,
    is_incompatible_proxy,
)
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.compat.memory_node import MANAGER_ID, node
from tests.support.manual_clock import ManualClock
from tests.support.proxy_leader import running
from tests.support.recordings import RELEASES, recorded_json, recorded_state
from tests.unit.cluster.features.proxy.proxied_projects import UP, project, spec
from tests.unit.cluster.features.proxy.proxy_objects import setup_findings
from tests.unit.cluster.rules.shop_project import DEPLOY, DRY_RUN, Shop, shop
from tools.support.builders import counting_ids, make_task

__all__ = ["shop"]
pytestmark = pytest.mark.slow

OLD = ("0.3.0", "0.4.0")
ADVICE = "run 'stack proxy up'"
DOMAIN = "a.example.com"  # of the recorded service news_site
BLOG = (*DEPLOY, "blog")


def site(http: object, image: str = "i") -> str:
    web = {"image": image, "secrets": ["users"], "x-stack": {"http": http} if http else {}}
    return json.dumps({"services": {"web": web}, "secrets": {"users": {"file": "users"}}})


PROTECTED = {"name": "blog.test", "password": "users"}


def service(shop: Shop, name: str = SERVICE) -> Service:
    return shop.state.service_by_name(name)


async def restore(shop: Shop, release: str) -> None:
    """Give the API in memory a recorded state, and the proxy a running replica."""
    store = shop.node.store()
    store._committed = store._head = recorded_state(release)
    await store.update(migrate)
    store.put(node(MANAGER_ID, "one", is_manager=True))
    await start_replica(shop, "old")


async def start_replica(shop: Shop, name: str) -> None:
    def start(tx: Transaction) -> None:
        proxy = service(shop)
        tx.update(replace(proxy, endpoint=ServiceEndpoint(ports=proxy.spec.ports)))
        task = make_task(name, proxy, node=MANAGER_ID)
        status = replace(task.status, container=ContainerStatus(container_id="c"))
        tx.create(replace(task, status=status))

    await shop.node.store().update(start)


async def end_replica(shop: Shop, name: str) -> None:
    await shop.node.store().update(lambda tx: tx.delete(tx.state.tasks.get(name)))


async def supplied_tasks(shop: Shop) -> set[str]:
    """Lead for a moment, and return the tasks that were sent files."""
    sent = set()

    async def exchange(_: object, step: object, __: bytes) -> None:
        sent.add(step.task_id)

    manager = SimpleNamespace(
        store=shop.node.store(),
        clock=ManualClock(),
        new_id=counting_ids(f"kept{shop.state.revision}-"),
        requests=SimpleNamespace(exchange=exchange),
        engine_socket=None,
    )
    keeper = ProxyKeeper(manager)
    async with running(keeper.run()):
        assert await keeper.replicas_behind(30) == []
        await asyncio.sleep(0.5)
    return sent


def errors(shop: Shop) -> list[str]:
    found = setup_findings(shop.state, 0)
    return [f"{one.text}: {one.remedy}" for one in found if one.severity == "error"]


@pytest.fixture(params=OLD)
async def restored(shop: Shop, request: pytest.FixtureRequest) -> Shop:
    await restore(shop, request.param)
    return shop


@pytest.fixture
async def blog(restored: Shop) -> Shop:
    """Add a stack whose second revision has added a password, as if before the restore."""
    store = restored.node.store()
    old = service(restored)
    await end_replica(restored, "old")
    await store.update(lambda tx: tx.delete(old))
    Path("users").write_text("ann:secret")
    await restored(*BLOG, file=site("blog.test"))
    await restored(*BLOG, file=site(PROTECTED))
    store.put(old)
    await start_replica(restored, "old")
    return restored


@pytest.mark.parametrize("release", RELEASES[2:])
def test_client_and_leader_agree_on_each_recorded_proxy(release: str) -> None:
    services = recorded_json(release, "objects.json")["services"].values()
    named = [one["Spec"]["Name"] for one in services if is_incompatible_proxy(one)]
    assert named == ([SERVICE] if release in OLD else [])
    assert has_incompatible_proxy(recorded_state(release)) == (release in OLD)


@pytest.mark.parametrize("release", RELEASES[4:])
async def test_a_later_proxy_is_only_outdated(shop: Shop, release: str) -> None:
    await restore(shop, release)
    assert await supplied_tasks(shop) == {"old"}
    assert rules.can_answer(shop.state)
    assert not errors(shop)
    assert OUTDATED in str(setup_findings(shop.state, 0))
    await shop(*BLOG, file=project(web={"name": "blog.test/api", "strip_prefix": True}))


async def test_it_gets_nothing_and_everything_says_how_to_replace_it(restored: Shop) -> None:
    assert not await supplied_tasks(restored)
    assert not running_replicas(restored.state), "no command waits for its files"
    assert not rules.can_answer(restored.state), "an order would fail, and count against limits"
    [error] = errors(restored)
    assert INCOMPATIBLE in error
    assert ADVICE in error
    assert ADVICE in await restored("proxy", "renew", DOMAIN, code=1)
    await end_replica(restored, "old")  # so that no domain is probed
    assert INCOMPATIBLE in await restored("proxy", "status", code=1)


async def test_no_client_changes_a_domain(blog: Shop) -> None:
    before = blog.state.services
    for http in (None, "blog.test", {**PROTECTED, "name": "other.test"}):
        for command in ((*DRY_RUN, "blog"), BLOG):
            assert ADVICE in await blog(*command, code=1, file=site(http))
    Path("users").write_text("ann:changed")
    assert ADVICE in await blog(*BLOG, code=1, file=site(PROTECTED))
    assert ADVICE in await blog(*DEPLOY, "new", code=1, file=project(web="new.test"))
    assert ADVICE in await blog("rollback", "--detach", "blog", "--accept=blog.test", code=1)
    assert ADVICE in await blog(
        "service", "rollback", "--detach", "blog_web", "--accept=blog.test", code=1
    )

    labels = {EXTENSION_LABEL: json.dumps({"http": [{"name": "new.test", "port": 80}]})}
    version = service(blog, "news_site").meta.version
    for path, name in (("create", "new"), (f"news_site/update?version={version}", "news_site")):
        _, said = await blog.api("POST", f"/services/{path}", {**spec(name), "Labels": labels})
        assert ADVICE in said["message"]
    assert blog.state.services is before


async def test_other_changes_and_removals_go_on(blog: Shop) -> None:
    await blog(*BLOG, file=site(PROTECTED))
    await blog(*BLOG, file=site(PROTECTED, image="next"))
    await blog("rollback", "--detach", "blog")
    await blog("service", "scale", "--detach", "news_site=3")
    await blog(*DEPLOY, "plain", file=site(None))
    await blog("rm", "--yes", "blog")
    assert service(blog, "blog_web") is None


async def test_the_cluster_still_rolls_a_failed_update_back(blog: Shop) -> None:
    def roll_back(tx: Transaction) -> None:
        tx.admit(service(blog, "blog_web").previous_spec, None)  # as `update_failures` asks
        revision = find_revision(tx.state, "blog", 1)
        restore_revision(tx, "blog", revision, counting_ids("back"), author="", message="")

    await blog.node.store().update(roll_back)
    assert "password" not in service(blog, "blog_web").spec.labels[EXTENSION_LABEL]


async def test_proxy_up_replaces_it_with_its_options_and_certificates(restored: Shop) -> None:
    ca = storage.authority_of(restored.state)
    pair = {f"{DOMAIN}.crt": b"chain", f"{DOMAIN}.key": b"key"}
    await restored.node.store().update(
        lambda tx: storage.write(ca.directory(DOMAIN), pair, counting_ids("stored"), tx)
    )
    assert "Keeping the earlier --ca" in await restored(*UP)
    assert storage.authority_of(restored.state) == ca
    await start_replica(restored, "new")
    assert await supplied_tasks(restored) == {"new"}
    files = rules.proxy_files(restored.state, service(restored).spec.task_template)
    assert files[f"keys/{DOMAIN}"] == b"chain\nkey"
    assert any(path.startswith(f"routes/{DOMAIN}/") for path in files)

    # The old replica still gets connections, and would serve the domain without its password.
    assert ADVICE in await restored(*BLOG, code=1, file=project(web="blog.test"))
    await end_replica(restored, "old")
    await restored(*BLOG)
    assert not errors(restored)


async def test_no_client_brings_it_back(restored: Shop) -> None:
    await restored(*UP)
    for command in (("rollback", STACK), ("service", "rollback", SERVICE)):
        assert INCOMPATIBLE in await restored(*command, "--detach", code=1)
    assert service(restored).spec.task_template.container.labels[FILES_LABEL] == "2"

    def roll_back(tx: Transaction) -> None:  # as the cluster does if the new one fails
        tx.update(with_spec(tx, service(restored), service(restored).previous_spec))

    await restored.node.store().update(roll_back)
    assert errors(restored)
