"""Key files for restic that are cheap to open.

restic chooses scrypt's cost so that each of its commands spends half a second on each key, and has
no option for less. It reads the cost from the key file, though. The formats are those of restic's
design document, "Keys, Encryption and MAC".
"""

import hashlib
import json
import os
from base64 import b64decode, b64encode
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt
from cryptography.hazmat.primitives.poly1305 import Poly1305

_CHEAP = {"N": 2, "r": 1, "p": 1}


def cheapen_key(repository: Path, password: str) -> None:
    """Replace the only key of a repository that no restic is using."""
    [path] = (repository / "keys").iterdir()
    old = json.loads(path.read_bytes())
    sealed, key = b64decode(old["data"]), _derived(password, b64decode(old["salt"]), old)
    _add_key(repository, password, _crypt(key, sealed[:16], sealed[16:-16]))
    path.unlink()


def create_repository(repository: Path, *passwords: str) -> None:
    """Create an empty repository that each of the passwords opens."""
    (repository / "keys").mkdir(parents=True)
    key = os.urandom(64)
    config = {"version": 1, "id": os.urandom(32).hex(), "chunker_polynomial": "25b468838dcb75"}
    (repository / "config").write_bytes(_sealed(key, json.dumps(config).encode()))
    master = {"encrypt": _text(key[:32]), "mac": {"k": _text(key[32:48]), "r": _text(key[48:])}}
    for password in passwords:
        _add_key(repository, password, json.dumps(master).encode())


def encrypted(repository: Path, password: str, plain: bytes) -> bytes:
    """Return a file of a repository, as anyone with one of its passwords can make it."""
    for path in (repository / "keys").iterdir():
        file = json.loads(path.read_bytes())
        sealed, key = b64decode(file["data"]), _derived(password, b64decode(file["salt"]), file)
        if b'"encrypt"' in (opened := _crypt(key, sealed[:16], sealed[16:-16])):
            master = json.loads(opened)
            parts = master["encrypt"], master["mac"]["k"], master["mac"]["r"]
            return _sealed(b"".join(map(b64decode, parts)), plain)
    raise AssertionError("the password opens no key")


def _add_key(repository: Path, password: str, master: bytes) -> None:
    salt = os.urandom(64)
    data = _sealed(_derived(password, salt, _CHEAP), master)
    file = json.dumps({"kdf": "scrypt", **_CHEAP, "salt": _text(salt), "data": _text(data)})
    (repository / "keys" / hashlib.sha256(file.encode()).hexdigest()).write_text(file)


def _derived(password: str, salt: bytes, cost: dict[str, Any]) -> bytes:
    return Scrypt(salt, 64, cost["N"], cost["r"], cost["p"]).derive(password.encode())


def _sealed(key: bytes, plain: bytes) -> bytes:
    nonce = os.urandom(16)
    encrypted, mask = _crypt(key, nonce, plain), _aes(key[32:48], modes.ECB(), nonce)
    return nonce + encrypted + Poly1305.generate_tag(key[48:] + mask, encrypted)


def _crypt(key: bytes, nonce: bytes, data: bytes) -> bytes:
    return _aes(key[:32], modes.CTR(nonce), data)


def _aes(key: bytes, mode: modes.Mode, data: bytes) -> bytes:
    return Cipher(algorithms.AES(key), mode).encryptor().update(data)


def _text(data: bytes) -> str:
    return b64encode(data).decode()
