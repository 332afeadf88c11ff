from pathlib import Path

import pytest

from cluster.replication.encryption import CorruptData, DataKey, new_salt


def test_the_key_is_not_in_its_representation(tmp_path: Path) -> None:
    key = DataKey(b"k" * 32)
    assert repr(key) == f"DataKey(id={key.id.hex()})"


def test_only_data_at_its_own_position_can_be_decrypted() -> None:
    key, salt = DataKey(bytes(32)), new_salt()
    cipher = key.cipher(salt, b"log")
    encrypted = cipher.encrypt(7, b"secret", b"label")
    assert b"secret" not in encrypted
    others = [
        (cipher, 8, encrypted, b"label"),
        (cipher, 7, encrypted, b"other"),
        (cipher, 7, encrypted[:-1] + bytes([encrypted[-1] ^ 1]), b"label"),
        (cipher, 7, encrypted[:-1], b"label"),
        (key.cipher(salt, b"snapshot"), 7, encrypted, b"label"),
        (key.cipher(new_salt(), b"log"), 7, encrypted, b"label"),
        (DataKey(b"1" * 32).cipher(salt, b"log"), 7, encrypted, b"label"),
    ]
    for other, number, data, label in others:
        with pytest.raises(CorruptData):
            other.decrypt(number, data, label)
