"""The leader stores of the entry's storage only what Caddy needs again, whatever its node sends."""

from __future__ import annotations

import pytest

from cluster.dispatcher.entry_folder import reported_folders, store_folders
from cluster.errors import InvalidArgument
from cluster.store.entry import files_in, stored_folders
from cluster.store.transaction import Transaction
from tests.support.builders import counting_ids, make_state, seconds


def report(files: dict[str, bytes]) -> dict[str, bytes]:
    lines = (
        b"%s:%s" % (path.encode(), line)
        for path, data in files.items()
        for line in data.splitlines(keepends=True)
    )
    return reported_folders(b"".join(lines))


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
        "pki/$(a)",
    )
    found = report({**certificate, **account, **dict.fromkeys(others, b"4\n")})
    assert [files_in(data) for data in found.values()] == [certificate, account]


def test_a_huge_report_is_refused() -> None:
    with pytest.raises(InvalidArgument, match="more than certificates"):
        reported_folders(b"\n" * 300_000)
    with pytest.raises(InvalidArgument, match="more than certificates"):
        report({"pki/a/b": bytes(100_000)})


def test_a_task_changes_only_the_folders_that_have_changed_in_it() -> None:
    tx, new_id = Transaction(make_state(), seconds(1)), counting_ids()
    a, b, c, d = (f"stackyard-entry.{letter}" for letter in "abcd")
    store_folders({}, {a: b"renewed elsewhere", b: b"old", c: b"old", d: b"other"}, new_id, tx)
    store_folders({a: b"old", b: b"old", c: b"old"}, {a: b"old", b: b"new"}, new_id, tx)
    stored = {name: one.spec.data for name, one in stored_folders(tx.state).items()}
    assert stored == {a: b"renewed elsewhere", b: b"new", d: b"other"}
