"""Previews push no other stack out of a list or a limit, and send no alerts."""

from functools import partial

import pytest
from msgspec.structs import replace

from cluster.commands.services import remove_service
from cluster.errors import AlreadyExists, FailedPrecondition
from cluster.features.alerts.rules import without_previews
from cluster.features.doctor.findings.owners import with_stacks
from cluster.features.logs.record import FORMAT, LogRecord
from cluster.features.logs.rules import StoredLog, beyond_budget
from cluster.features.previews import rules
from cluster.features.proxy import admission, previews, storage
from cluster.features.proxy.attempts import WEEK_S
from cluster.model.audit import AuditedChange, Author
from cluster.model.messages.diagnosis import finding
from cluster.model.services.service import ServiceSpec
from cluster.store import audit_log
from cluster.store.proxy import claimed_routes
from cluster.store.state import Admission
from stack.engine_api.extensions import Extensions, HttpRoute, label_text
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.features.previews.previews import WANTED, Model, labels, service, volume


def with_domains(stack: str, *names: str, name: str = "web") -> ServiceSpec:
    routes = tuple(HttpRoute(name=one, port=80) for one in names)
    more = {EXTENSION_LABEL: label_text(Extensions(http=routes))}
    return service(stack, name=f"{stack}_{name}", labels=labels(stack) | more)


@pytest.fixture
def model() -> Model:
    made = Model()
    made.state = replace(
        made.state, admission=(*made.state.admission, Admission(admission.check_domains))
    )
    made.deploy("shop", with_domains("shop", "shop.example.com"))
    made.deploy("pr", with_domains("pr", "pr.example.com"), preview=WANTED)
    return made


def test_only_problems_that_concern_more_than_previews_are_alerts(model: Model) -> None:
    model.deploy("pr", service("pr", volume("pr_data", "pr"), name="pr_db"), preview=WANTED)
    quiet = [
        {"services": ["pr_db"]},
        {"stack": "pr"},
        {"domains": ["pr.example.com"]},
        {"volumes": ["pr_unmounted"]},
    ]
    loud = [{"services": ["shop_web"]}, {"services": ["pr_db", "shop_web"]}, {}]
    problem = finding("error", "volumes.split", None, "stack pr: pr_db fails", "")
    found = list(with_stacks(model.state, [problem.about(**one) for one in (*quiet, *loud)]))
    assert without_previews(model.state, found) == found[len(quiet) :]


def test_the_logs_of_previews_make_room_first(model: Model) -> None:
    assert rules.is_list_for_logs_outdated(model.state)
    model.write(rules.list_for_logs)

    def stored(stack: str, size_bytes: int) -> StoredLog:
        names = {"container_id": stack, "task_id": "", "name": "", "service": "", "service_id": ""}
        return StoredLog(
            LogRecord(format=FORMAT, stack=stack, slot=1, created_at=0, **names), size_bytes
        )

    logs = [stored("shop", 90), stored("pr", 20)]
    assert beyond_budget(logs, 100, model.state.cluster.log_retention.previews) == logs[1:]


@pytest.mark.parametrize("token", ["", "token"])
def test_previews_push_nothing_out_of_the_audit_log(
    model: Model, monkeypatch: pytest.MonkeyPatch, token: str
) -> None:
    for limit in ("MAX_ENTRIES", "MAX_ENTRIES_OF_PREVIEWS", "MAX_ENTRIES_OF_TOKEN"):
        monkeypatch.setattr(audit_log, limit, 5)
    change = AuditedChange(deed="updated", kind="task", name="web")
    author = Author(name="ci", token_id=token)
    for stack in ("shop", *["pr"] * 100):
        model.write(
            partial(
                audit_log.record_container, author=author, action="kill", stack=stack, change=change
            )
        )
    stacks = [entry.stack for entry in model.state.audit]
    assert stacks[0] == "shop"
    assert len(stacks) < 100


def test_previews_have_a_limit_of_domains_of_their_own(
    model: Model, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(admission, "MAX_DOMAINS", 2)
    monkeypatch.setattr(previews, "MOST_DOMAINS", 2)
    model.deploy("pr", with_domains("pr", "a.example.com", name="a"), preview=WANTED)
    with pytest.raises(FailedPrecondition, match="2 domains for all previews"):
        model.deploy("pr", with_domains("pr", "b.example.com", name="b"), preview=WANTED)
    model.deploy("shop", with_domains("shop", "b.example.com", name="b"))


def test_a_preview_keeps_its_name_below_a_later_wildcard_and_gets_no_other(model: Model) -> None:
    wildcard = with_domains("shop", "*.example.com", name="tenants")
    model.deploy("shop", wildcard)
    warnings = list(admission.domain_warnings(model.state, wildcard))
    assert warnings == ["*.example.com does not serve 1 name of previews until they end"]

    model.write(lambda tx: remove_service(tx, "pr_web"))
    model.deploy("pr", with_domains("pr", "pr.example.com", name="renamed"), preview=WANTED)
    with pytest.raises(AlreadyExists, match=r"tenant\.example\.com overlaps"):
        model.deploy("pr", with_domains("pr", "tenant.example.com"), preview=WANTED)

    model.remove("pr", "h1", "h2")
    assert not list(admission.domain_warnings(model.state, wildcard))
    with pytest.raises(AlreadyExists, match=r"pr\.example\.com overlaps"):
        model.deploy("pr", with_domains("pr", "pr.example.com"), preview=WANTED)


def test_an_ordinary_stack_takes_the_domain_of_a_preview(model: Model) -> None:
    def claimants() -> list[str]:
        routes = claimed_routes(model.state)
        return [one.spec.name for one, route, _ in routes if route.name == "pr.example.com"]

    admin = with_domains("shop", "pr.example.com", name="admin")
    model.deploy("shop", admin)
    assert claimants() == ["shop_admin"]
    [warning] = admission.domain_warnings(model.state, admin)
    assert "takes pr.example.com from a preview" in warning
    with pytest.raises(AlreadyExists, match="belongs to service shop_admin"):
        model.deploy("pr", with_domains("pr", "pr.example.com", name="more"), preview=WANTED)
    with pytest.raises(AlreadyExists, match="belongs to service shop_admin"):
        model.deploy("blog", with_domains("blog", "pr.example.com"))
    model.write(lambda tx: remove_service(tx, "shop_admin"))
    assert claimants() == ["pr_web"]


def test_a_wildcard_still_takes_no_name_of_an_ordinary_stack(model: Model) -> None:
    with pytest.raises(AlreadyExists, match="overlaps a domain of service shop_web"):
        model.deploy("blog", with_domains("blog", "*.example.com"))


def test_previews_leave_some_of_a_weeks_certificates_to_the_others(model: Model) -> None:
    for domain in ("x.example.com", "x.example.net") * previews.MOST_CERTIFICATES_PER_WEEK:
        assert not previews.why_not_ordered(model.state, domain, 0)
        model.write(
            partial(previews.count_certificate, domain=domain, now_s=0, new_id=model.new_id)
        )
    assert "under example.com" in previews.why_not_ordered(model.state, "pr.example.com", 0)
    assert not previews.why_not_ordered(model.state, "pr.example.com", WEEK_S)
    assert not previews.why_not_ordered(model.state, "pr.example.net", 0)


def test_a_certificate_from_before_the_preview_stays(model: Model) -> None:
    def certify(domain: str) -> None:
        files = {f"{domain}.crt": b"pem"}
        model.write(partial(storage.write, f"certificates/local/{domain}", files, model.new_id))

    certify("former.example.com")
    model.deploy(
        "new", with_domains("new", "former.example.com", "new.example.com"), preview=WANTED
    )
    certify("new.example.com")
    certify("unrelated.example.com")
    model.remove("new")
    model.write(lambda tx: previews.remove_certificates(tx, model.stack("new").preview))
    assert sorted(storage.key_pairs(model.state)) == ["former.example.com", "unrelated.example.com"]
