"""A deployment fails if a domain has never reached its container, and leaves the stack there."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.model.nodes.node import NETWORK_PLUGIN
from tests.simulation.shop_checkouts import Shop, shop
from tools.support.builders import make_network

__all__ = ["shop"]

WEB = {"network_mode": "", "x-stack": {"http": "shop.test:80"}}


@pytest.fixture(autouse=True)
def _networks(shop: Shop) -> None:
    """Give the cluster what a service with a domain needs."""
    for node in shop.cluster.state.nodes:
        assert node.description is not None
        engine = replace(node.description.engine, plugins=(NETWORK_PLUGIN,))
        shop.cluster.store.put(replace(node, description=replace(node.description, engine=engine)))
    shop.cluster.store.put(make_network("ingress", subnet="10.255.0.0/16", is_ingress=True))


@pytest.fixture(autouse=True)
def _logs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Stand in for the logs, which simulated hosts lack."""
    monkeypatch.setattr("stack.deploy.waiting.failure_details._last_lines", lambda *_: ("its log",))


def report_port(shop: Shop, *, is_open: bool) -> None:
    ports: dict[str, Any] = {
        "open_ports": (80,) if is_open else (),
        "closed_ports": () if is_open else (80,),
    }
    [task] = shop.tasks("web")
    shop.cluster.store.put(replace(task, status=replace(task.status, **ports)))


def test_a_domain_that_never_answers_fails_each_deployment_until_it_does(shop: Shop) -> None:
    shop.deploy("--detach", web=WEB)
    report_port(shop, is_open=False)
    running = shop.task_ids("web")
    for options in ((), (), ("--atomic",)):
        printed = shop.deploy(*options, code=5)
        assert "shop.test does not answer" in printed
        assert "its log" in printed
    shop.stack("wait", "--timeout", "40s", "shop", code=5)
    assert shop.task_ids("web") == running
    report_port(shop, is_open=True)
    shop.deploy()  # although the cluster has no reverse proxy


def test_the_atomic_release_of_another_service_stays_and_ends_with_the_timeout(shop: Shop) -> None:
    shop.deploy("--detach", web=WEB)
    report_port(shop, is_open=False)
    shop.deploy("--atomic", code=5, web=WEB, worker={})
    assert shop.tasks("worker")


def test_a_service_without_replicas_owes_no_answer(shop: Shop) -> None:
    shop.deploy("--detach", web=WEB)
    report_port(shop, is_open=False)
    shop.deploy(web=WEB | {"scale": 0})
