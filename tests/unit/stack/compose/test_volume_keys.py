"""The ``x-stack`` keys of a volume give its label, and their former names are refused."""

import pytest

from stack.engine_api.backup_policy import BACKUPS_LABEL
from stack.errors import ComposeError
from tests.unit.stack.project import load_texts

VALUES = {
    "backups": "2",
    "offsite": "true",
    "failover_after": "1m",
    "verify": "false",
    "verify_at": "'@daily'",
}


def labels(*lines: str) -> dict[str, str]:
    """Of a volume whose keys begin in line 5."""
    head = "services: {db: {image: i, volumes: [data:/d]}}\nvolumes:\n  data:\n    x-stack:\n"
    loaded = load_texts(head + "".join(f"      {line}\n" for line in lines))
    return loaded.compose.volumes["data"].policy.labels()


def test_the_keys_give_the_label_with_its_stored_words() -> None:
    released = (
        '{"copies":2,"elsewhere":true,"recover_after_s":60,"prove":false,"prove_at":"@daily"}'
    )
    written = labels(*(f"{key}: {value}" for key, value in VALUES.items()))
    assert written == {BACKUPS_LABEL: released}


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("failover_after: 1m", "has no effect on the default backups"),
        ("backups: many", ""),
        ("backup: 1", "unknown; there are scratch, shared, backups, offsite, every"),
    ],
)
def test_an_error_names_the_key(line: str, words: str) -> None:
    with pytest.raises(
        ComposeError, match=rf":6: .*x-stack\.{line.split(':', maxsplit=1)[0]}: {words}"
    ):
        labels("offsite: false", line)


def test_a_shared_volume_is_no_scratch_volume() -> None:
    with pytest.raises(ComposeError, match=r":6: .*x-stack\.shared: .* keep only one of them"):
        labels("scratch: true", "shared: true")
    assert labels("scratch: false", "shared: true") == {}


@pytest.mark.parametrize(
    ("kind", "keys", "words"),
    [
        ("volume", "shared: true", "shared: has no effect at a mount: write it at the top-level"),
        ("volume", "backups: 1", "backups: has no effect at a mount"),
        ("volume", "same_on_all_nodes: true", "same_on_all_nodes: is only for a bind mount"),
        (
            "bind",
            "sharde: true",
            "sharde: unknown; there are same_on_all_nodes, host_path, scratch",
        ),
        ("bind", "host_path: true, backups: 1", "backups: is not for a path on the hosts"),
        ("volume", "host_path: true", "host_path: is only for a bind mount"),
        ("bind", "same_on_all_nodes: maybe", "same_on_all_nodes: must be a boolean"),
    ],
)
def test_a_key_at_the_wrong_mount_is_refused(kind: str, keys: str, words: str) -> None:
    mount = f"{{type: {kind}, source: d, target: /d, x-stack: {{{keys}}}}}"
    with pytest.raises(ComposeError, match=rf":2: services.db.volumes\[0\].x-stack.{words}"):
        load_texts(f"volumes: {{d: }}\nservices: {{db: {{image: i, volumes: [{mount}]}}}}")
