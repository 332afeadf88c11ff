"""The leader stores of the proxy's storage only what Caddy needs again, whatever its node sends."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.features.proxy.rules import (
    kept_tasks,
    reported_directories,
    store_directories,
    surplus_directories,
)
from cluster.model.service import Service
from cluster.model.task import ContainerStatus
from cluster.model.task_state import TaskState
from cluster.store.proxy import files_in, stored_directories
from cluster.store.transaction import Transaction
from stack.engine_api.proxy import SERVICE, STACK
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL
from tests.support.builders import counting_ids, make_service, make_state, make_task, seconds


def service(name: str, labels: dict[str, str]) -> Service:
    made = make_service(name)
    return replace(made, spec=replace(made.spec, name=name, labels=labels))


def report(files: dict[str, bytes]) -> dict[str, bytes]:
    lines = (
        b"%s:%s" % (path.encode(), line)
        for path, data in files.items()
        for line in data.splitlines(keepends=True)
    )
    return reported_directories(b"".join(lines))


def test_only_certificates_and_accounts_are_kept_each_as_one_secret() -> None:
    certificate = {
        "certificates/ca/a.test/a.crt": b"1\n\n1:1\n",
        "certificates/ca/a.test/a.key": b"2\n",
    }
    account = {"acme/ca/users/me@a.test/me.key": b"3\n"}
    others = (
        "locks/a",
        "acme/ca/challenge_tokens/a",
        "pki/../../routes/a.test/=x",
        "/pki/a",
        "pki/authorities/local/$(a)",
        # No later task could unpack these, and so none would start.
        "certificates/ca/a.test",
        "certificates/ca/a.test/a.key/below",
        "certificates/ca/a.test/.",
        f"certificates/ca/a.test/{'a' * 300}",
        f"certificates/ca/a.test/{'ä' * 150}",
    )
    found = report({**certificate, **account, **dict.fromkeys(others, b"4\n")})
    assert [files_in(data) for data in found.values()] == [certificate, account]


def test_a_huge_report_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="more than certificates"):
        reported_directories(b"\n" * 300_000)
    with pytest.raises(InvalidArgument, match="more than certificates"):
        report({"pki/authorities/local/b": bytes(100_000)})


def test_a_task_changes_only_the_directories_that_have_changed_in_it() -> None:
    tx, new_id = Transaction(make_state(), seconds(1)), counting_ids()
    a, b, c, d = (f"stackyard-entry.{letter}" for letter in "abcd")
    store_directories({}, {a: b"renewed elsewhere", b: b"old", c: b"old", d: b"other"}, new_id, tx)
    store_directories({a: b"old", b: b"old", c: b"old"}, {a: b"old", b: b"new"}, new_id, tx)
    stored = {name: one.spec.data for name, one in stored_directories(tx.state).items()}
    assert stored == {a: b"renewed elsewhere", b: b"new", d: b"other"}


@pytest.mark.parametrize(("count", "size"), [(2000, 1), (300, 60_000)])
def test_a_node_cannot_fill_the_state_with_one_report_after_another(count: int, size: int) -> None:
    tx, new_id = Transaction(make_state(), seconds(1)), counting_ids()
    first, second = ({f"{STACK}.{x}{n}": bytes(size) for n in range(count)} for x in "ab")
    store_directories({}, first, new_id, tx)
    with pytest.raises(InvalidArgument, match="more than certificates"):
        store_directories({}, second, new_id, tx)


def test_certificates_of_removed_domains_go_before_the_storage_is_full() -> None:
    label = json.dumps({"http": [{"name": "0.test", "port": 80}]})
    state = make_state(service("web", {EXTENSION_LABEL: label}))
    for count, removed in ((1000, 0), (1300, 1299)):
        files = {f"certificates/ca/{n}.test/a.crt": b"1\n" for n in range(count)}
        found = surplus_directories(state, report({**files, "acme/ca/users/me/me.key": b"2\n"}))
        assert found == sorted(f"certificates/ca/{n + 1}.test" for n in range(removed))


def test_a_node_that_does_not_end_its_task_gets_no_more_keys() -> None:
    proxy = service(SERVICE, {NAMESPACE_LABEL: STACK})
    tasks = (make_task("new", proxy), make_task("old", proxy, desired=TaskState.SHUTDOWN))
    container = ContainerStatus(container_id="c")
    running = (replace(one, status=replace(one.status, container=container)) for one in tasks)
    assert list(kept_tasks(make_state(proxy, *running))) == ["new"]
