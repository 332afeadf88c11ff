"""Which ports the new tasks of a backend, or of a service with several domains, must open."""

from msgspec.structs import replace

from cluster.conditions.condition import is_failing, problem_of
from cluster.conditions.progress import Window
from cluster.conditions.verdicts import Succeeded, Wait, judge, progress_in
from cluster.dispatcher.task_checks import checks_of
from cluster.features.proxy.outages import domain_problems
from cluster.model.services.service import FailingRoutes, RedirectLoops
from cluster.model.tasks.task import Checks
from cluster.store.service_domains import domains_of, looping_domains, served_by
from stack.engine_api.extensions import Extensions, HttpRoute, label_text
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.orchestrator.deployed_shop import (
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


def verdict(model, window=None, **options):
    wait = Wait(window or Window(model.now), model.now, timeout_ns=0, **options)
    return judge(progress_in(model.state, model.state.services, wait, model.now), wait, model.now)


def test_a_redirect_loop_fails_a_deployment_and_no_restart_or_way_back():
    model = django()
    nginx = model.service("nginx")
    assert verdict(model) == Succeeded()
    loops = RedirectLoops(addresses=("shop.test",), served_by=served_by(model.state, nginx))
    model.put(replace(nginx, redirect_loops=loops))
    nginx = model.service("nginx")
    assert "shop.test only redirects to itself: if an nginx has" in verdict(model).reason
    assert verdict(model, tries_new_domains=True) == Succeeded()
    assert verdict(model, Window(model.now, is_way_back=True)) == Succeeded()
    assert problem_of(model.state, nginx, model.now).code == "redirect"
    assert is_failing(model.state, nginx, model.now)  # so that no later release goes back for it


def test_a_server_whose_workers_are_busy_is_not_called_down():
    model = deployed(service("web", port=80))
    report(model, model.running("web"), open_ports=(80,))
    busy = {"open_ports": (), "closed_ports": (80,), "busy_ports": (80,), "error": "busy"}
    report(model, model.running("web"), **busy)
    web = model.service("web")
    problem = problem_of(model.state, web, model.now)
    assert (problem.code, problem.severity) == ("busy", "warning")
    assert "more workers or replicas" in problem.remedy
    assert not domain_problems(model.state, web, model.now)["shop.test"].is_silent
    assert verdict(model) == Succeeded()


def test_the_reports_name_the_backend_that_does_not_listen():
    model = django()
    report(model, model.running("web"), open_ports=(8000,))
    report(model, model.running("web"), open_ports=(), closed_ports=(8000,), error="closed")
    assert problem_of(model.state, model.service("web"), model.now).code == "port"
    assert verdict(model).services == ("web",)
    nginx = model.service("nginx")
    failing = FailingRoutes(addresses=("shop.test",), spec_version=nginx.spec_version)
    problems = domain_problems(model.state, replace(nginx, failing_routes=failing), model.now)
    assert "logs web" in problems["shop.test"].remedy


def test_the_wait_for_one_of_several_ports_says_how_to_end_it():
    model = deployed(service("web", port=3000))
    report(model, model.running("web"), open_ports=(80,), closed_ports=(3000,))
    reason = verdict(model, with_new_domains=frozenset({"web"})).reason
    assert "removing the domain ends the wait" in reason
