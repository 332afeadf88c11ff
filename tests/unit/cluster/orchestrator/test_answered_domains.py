"""Which ports the new tasks of a backend, or of a service with several domains, must open."""

from msgspec.structs import replace

from cluster.dispatcher.task_checks import checks_of
from cluster.model.services.service import RedirectLoops
from cluster.model.tasks.task import Checks
from cluster.store.service_domains import domains_of, looping_domains, served_by
from stack.engine_api.extensions import Extensions, HttpRoute, label_text
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.orchestrator.test_unhealthy_tasks import (
    NEVER_STARTS,
    deployed,
    labels,
    report,
    service,
)


def django(**of_web):
    nginx = service("nginx", "web", port=80)
    return deployed(nginx, service("web", "db", **of_web), service("db"), service("worker", "db"))


def checks(model, name):
    return checks_of(model.state, model.wanted(name)[0])


def test_only_what_a_domain_needs_is_watched_and_nothing_is_awaited_at_first():
    model = django()
    watched = Checks(is_backend=True, may_recover=True)
    assert (checks(model, "web"), checks(model, "db")) == (watched, watched)
    assert checks(model, "worker") == Checks(may_recover=True)


def test_a_backend_that_has_listened_is_awaited_through_any_number_of_deaf_releases():
    model = django()
    report(model, model.running("web"), open_ports=(8000,))
    for image in ("web:2", "web:3"):
        model.behaviours[image] = NEVER_STARTS
        model.change_image("web", image)
        model.run_for(60)
        report(model, model.wanted("web"), closed_ports=(8000,))
        assert checks(model, "web").awaited_ports == (8000,)
    [port] = domains_of(model.state, model.state.service_by_name("web"))
    assert (port.address, port.port, port.has_answered) == ("web", 8000, True)


def test_the_wait_follows_a_moved_port_and_ends_with_the_need():
    model = django()
    report(model, model.running("web"), open_ports=(8000,))
    report(model, model.running("web"), open_ports=(8001,))
    assert checks(model, "web").awaited_ports == (8001,)
    model.change_service("nginx", labels=labels(port=80))
    assert checks(model, "web") == Checks(may_recover=True)


def test_a_standby_that_does_not_listen_is_not_awaited():
    model = django(replicas=2)
    report(model, model.running("web")[:1], open_ports=(8000,))
    assert checks(model, "web").awaited_ports == ()


def test_a_port_that_the_replaced_container_had_closed_is_not_awaited():
    model = django()
    report(model, model.running("web"), open_ports=(8000,))
    report(model, model.running("web"), open_ports=(), closed_ports=(8000,))
    assert checks(model, "web").ports == (8000,)
    model.change_image("web", "web:2")
    model.run_for(60)
    assert checks(model, "web").awaited_ports == ()


def test_a_domain_whose_port_has_closed_beside_an_open_one_is_not_awaited():
    model = deployed(service("web", port=80))
    routes = (HttpRoute(name="shop.test", port=80), HttpRoute(name="setup.test", port=3000))
    both = labels() | {EXTENSION_LABEL: label_text(Extensions(http=routes))}
    model.change_service("web", labels=both)
    tasks = model.running("web")
    report(model, tasks, open_ports=(80, 3000))
    report(model, tasks, open_ports=(80,), closed_ports=(3000,), busy_ports=(3000,))
    assert checks(model, "web").awaited_ports == (80, 3000)
    report(model, tasks, busy_ports=())
    assert checks(model, "web").awaited_ports == (80,)


def test_a_redirect_loop_counts_only_for_the_tasks_that_have_shown_it():
    model = django()
    nginx = model.state.service_by_name("nginx")
    loops = RedirectLoops(addresses=("shop.test",), served_by=served_by(model.state, nginx))
    nginx = replace(nginx, redirect_loops=loops)
    model.change_image("worker", "worker:2")
    model.run_for(60)
    assert looping_domains(model.state, nginx) == ("shop.test",)
    model.change_image("web", "web:2")
    model.run_for(60)
    assert looping_domains(model.state, nginx) == ()
