"""Backups: restored completely with the right passphrase, or not at all."""

import msgspec
import pytest

from cluster.errors import InvalidArgument, Unauthenticated
from cluster.model.ids import SecretId
from cluster.model.meta import Meta
from cluster.model.services.secrets_configs import Secret, SecretSpec
from cluster.model.units import Timestamp
from cluster.replication.backup_file import decrypt_backup, encrypt_backup
from cluster.store import codec
from cluster.store.change import Created
from cluster.store.state import ClusterState
from tools.support.identities import cluster_object

PASSPHRASE = "correct horse battery"
CANARY = b"canary-that-must-not-be-found"
NOW = Timestamp(1_800_000_000_000_000_000)


def secret(number: int, data: bytes) -> Created:
    spec = SecretSpec(name=f"s{number}", data=data)
    return Created(Secret(id=SecretId(f"{number:025d}"), meta=Meta(), spec=spec))


STATE = ClusterState().apply((Created(cluster_object()), secret(1, CANARY)))
BACKUP = encrypt_backup(STATE, PASSPHRASE, NOW)


def test_a_backup_can_be_restored() -> None:
    opened = decrypt_backup(BACKUP, PASSPHRASE)
    assert tuple(opened.everything()) == tuple(STATE.everything())
    assert opened.revision == STATE.revision


def test_a_state_of_several_chunks_can_be_restored() -> None:
    # what cannot be compressed
    import random

    rng = random.Random(7)
    many = ClusterState().apply(
        (Created(cluster_object()), *(secret(n, rng.randbytes(500_000)) for n in range(5)))
    )
    encrypted = encrypt_backup(many, PASSPHRASE, NOW)
    assert len(encrypted) > 2 << 20
    assert tuple(decrypt_backup(encrypted, PASSPHRASE).everything()) == tuple(many.everything())
    with pytest.raises(InvalidArgument, match="truncated"):
        decrypt_backup(encrypted[: 2 << 20], PASSPHRASE)


def test_a_backup_is_encrypted_and_unique() -> None:
    cluster = cluster_object()
    for text in (CANARY, cluster.worker_token.encode(), cluster.root_ca.key_pem.encode()[30:60]):
        assert text not in BACKUP
    assert encrypt_backup(STATE, PASSPHRASE, NOW) != BACKUP


def test_a_wrong_passphrase_is_distinguished_from_damage() -> None:
    with pytest.raises(Unauthenticated, match="passphrase does not match"):
        decrypt_backup(BACKUP, PASSPHRASE + "x")


def test_a_short_passphrase_is_rejected() -> None:
    with pytest.raises(InvalidArgument, match="at least 8"):
        encrypt_backup(STATE, "short", NOW)


@pytest.mark.parametrize("share", [0.0, 0.005, 0.02, 0.06, 0.15, 0.2, 0.5, 0.999])
def test_a_truncated_file_is_rejected(share: float) -> None:
    kept = int(len(BACKUP) * share)
    with pytest.raises(InvalidArgument, match=r"not a backup|damaged or truncated"):
        decrypt_backup(BACKUP[:kept], PASSPHRASE)


@pytest.mark.parametrize("share", [0.0, 0.009, 0.03, 0.1, 0.5, 0.999])
def test_a_changed_byte_is_detected(share: float) -> None:
    at = int(len(BACKUP) * share)
    changed = bytearray(BACKUP)
    changed[at] ^= 1
    with pytest.raises((InvalidArgument, Unauthenticated)):
        decrypt_backup(bytes(changed), PASSPHRASE)


def test_a_newer_format_is_distinguished_from_damage(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with monkeypatch.context() as later:
        later.setattr(codec, "format_of", lambda _: codec.NEWEST_FORMAT + 1)
        encrypted = encrypt_backup(STATE, PASSPHRASE, NOW)
    with pytest.raises(InvalidArgument, match="cannot be restored: a newer stackd"):
        decrypt_backup(encrypted, PASSPHRASE)


def test_data_after_the_end_is_detected() -> None:
    with pytest.raises(InvalidArgument, match="damaged"):
        decrypt_backup(BACKUP + b"\0", PASSPHRASE)
    assert msgspec.structs.asdict(cluster_object())["worker_token"]
