"""The stored certificates do not grow without limit."""

import pytest

from cluster.features.proxy import storage
from cluster.store.transaction import Transaction
from tests.unit.cluster.features.proxy.proxy_objects import WEB
from tools.support.builders import counting_ids, make_state, seconds


def test_certificates_of_removed_domains_go_when_there_are_many(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(storage, "_CROWDED", 4)
    tx, new_id = Transaction(make_state(WEB), seconds(1)), counting_ids()
    storage.write("acme/ca/users/me", {"me.key": b"1"}, new_id, tx)
    for name, kept in (("a", "a"), ("b", "ab"), ("c", "abc"), ("d", "ad")):
        storage.write(f"certificates/ca/{name}.test", {f"{name}.crt": b"1"}, new_id, tx)
        assert set(storage.key_pairs(tx.state)) == set(kept)
    assert storage.read(tx.state, "acme/ca/users/me") == {"me.key": b"1"}
