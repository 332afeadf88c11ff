"""Encrypts and decrypts a backup: the cluster's state in one file, protected by a passphrase.

    magic | length | header (JSON: time, cluster, key derivation) | CRC-32
    frames: length | encrypted chunk

The key is derived from the passphrase with scrypt (RFC 7914): each guess costs 64 MiB and about 0.2
s. The first frame is empty and distinguishes a wrong passphrase from a damaged file. The encryption
marks the last frame, so that a truncated file is detected. The chunks are the compressed snapshot
of `cluster.store.codec`.
"""

import hashlib
import struct
import zlib
from collections.abc import Iterator
from typing import Final

import msgspec
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from cluster.errors import InvalidArgument, Unauthenticated
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import Timestamp
from cluster.replication.encryption import KEY_BYTES, CorruptData, FileCipher, new_salt
from cluster.store.codec import NewerFormat, decode_snapshot, encode_snapshot
from cluster.store.state import ClusterState

MIN_PASSPHRASE_LENGTH: Final = 8

_MAGIC: Final = b"SYBACKUP"
_LENGTH: Final = struct.Struct("<I")
_CHUNK_BYTES: Final = 1 << 20
_MAX_HEADER_BYTES: Final = 4096
_MAX_STATE_BYTES: Final = 4 << 30
_BLOCK_SIZE: Final = 8  # scrypt's r, which the header does not store: it is part of the format
_COST: Final = 1 << 16
_MAX_COST: Final = 1 << 20
_CHECK = b"check"
_MORE = b"more"
_LAST = b"last"


class BackupHeader(ObjectStruct, frozen=True, kw_only=True):
    """The part of a backup that needs no passphrase; the key is derived with `cost` and `salt`."""

    format: int = 1
    created_at: Timestamp = Timestamp(0)
    cluster_id: str = ""
    cost: int = _COST
    salt: bytes = b""


def encrypt_backup(state: ClusterState, passphrase: str, now: Timestamp) -> bytes:
    """Return the content of a backup file. This is slow: do not call it in the event loop.

    Raises:
        InvalidArgument: the passphrase is too short.
    """
    if len(passphrase) < MIN_PASSPHRASE_LENGTH:
        raise InvalidArgument(
            f"the passphrase has {len(passphrase)} characters: use at least {MIN_PASSPHRASE_LENGTH}"
        )
    cluster = state.cluster
    header = BackupHeader(created_at=now, cluster_id=cluster.id if cluster else "", salt=new_salt())
    encoded = msgspec.json.encode(header)
    cipher = _cipher(passphrase, header)
    head = _MAGIC + _LENGTH.pack(len(encoded)) + encoded
    parts = [head, _LENGTH.pack(zlib.crc32(head))]
    parts += _frames(cipher, hashlib.sha256(head).digest(), zlib.compress(encode_snapshot(state)))
    return b"".join(parts)


def decrypt_backup(data: bytes, passphrase: str) -> ClusterState:
    """Return the state in a backup file. This is slow: do not call it in the event loop.

    Raises:
        InvalidArgument: the file is not a backup, has an unsupported format, or is damaged.
        Unauthenticated: the passphrase is wrong.
    """
    chunks = []
    try:
        header, head, offset = _read_header(data)
        cipher = _cipher(passphrase, header)
        digest = hashlib.sha256(head).digest()
        for number, (encrypted, is_last) in enumerate(_encrypted_chunks(data, offset)):
            if number == 0:
                _check_passphrase(cipher, encrypted, digest)
            else:
                label = (_LAST if is_last else _MORE) + digest
                chunks.append(cipher.decrypt(number, encrypted, label))
        if not chunks:
            raise CorruptData("it has no content")
        return decode_snapshot(_decompressed(b"".join(chunks)))
    except NewerFormat as error:
        raise InvalidArgument(f"the backup cannot be restored: {error}") from error
    except (CorruptData, ValueError, msgspec.DecodeError, struct.error, zlib.error) as error:
        raise InvalidArgument(
            f"the backup is damaged or truncated ({error}): use another copy"
        ) from error


def _read_header(data: bytes) -> tuple[BackupHeader, bytes, int]:
    """Return the header, its bytes, and the offset of the frames."""
    if data[: len(_MAGIC)] != _MAGIC:
        raise InvalidArgument("the file is not a backup of a cluster")
    [length] = _LENGTH.unpack_from(data, len(_MAGIC))
    if length > _MAX_HEADER_BYTES:
        raise CorruptData(f"its header is too long: the limit is {_MAX_HEADER_BYTES} bytes")
    end = len(_MAGIC) + _LENGTH.size + length
    [checksum] = _LENGTH.unpack_from(data, end)
    head = data[:end]
    if zlib.crc32(head) != checksum:
        raise CorruptData("the checksum of its header does not match")
    header = msgspec.json.decode(head[len(_MAGIC) + _LENGTH.size :], type=BackupHeader)
    if header.format != 1 or not 2 <= header.cost <= _MAX_COST:
        raise InvalidArgument(
            f"the backup has format {header.format}; this version supports format 1"
        )
    return header, head, end + _LENGTH.size


def _check_passphrase(cipher: FileCipher, encrypted: bytes, digest: bytes) -> None:
    try:
        cipher.decrypt(0, encrypted, _CHECK + digest)
    except CorruptData:
        raise Unauthenticated("the passphrase does not match this backup") from None


def _cipher(passphrase: str, header: BackupHeader) -> FileCipher:
    derivation = Scrypt(salt=header.salt, length=KEY_BYTES, n=header.cost, r=_BLOCK_SIZE, p=1)
    return FileCipher(derivation.derive(passphrase.encode()))


def _frames(cipher: FileCipher, digest: bytes, body: bytes) -> Iterator[bytes]:
    yield _frame(cipher.encrypt(0, b"", _CHECK + digest))
    count = max(1, -(-len(body) // _CHUNK_BYTES))
    for number in range(1, count + 1):
        chunk = body[(number - 1) * _CHUNK_BYTES : number * _CHUNK_BYTES]
        label = _LAST if number == count else _MORE
        yield _frame(cipher.encrypt(number, chunk, label + digest))


def _frame(encrypted: bytes) -> bytes:
    return _LENGTH.pack(len(encrypted)) + encrypted


def _encrypted_chunks(data: bytes, offset: int) -> Iterator[tuple[bytes, bool]]:
    while offset < len(data):
        if len(data) - offset < _LENGTH.size:
            raise CorruptData("a chunk is truncated")
        [length] = _LENGTH.unpack_from(data, offset)
        start = offset + _LENGTH.size
        offset = start + length
        if offset > len(data):
            raise CorruptData("a chunk is truncated")
        yield data[start:offset], offset == len(data)


def _decompressed(body: bytes) -> bytes:
    inflater = zlib.decompressobj()
    state = inflater.decompress(body, _MAX_STATE_BYTES)
    if inflater.unconsumed_tail or not inflater.eof:
        limit = f"the limit is {_MAX_STATE_BYTES >> 20} MiB"
        raise CorruptData(f"its contents are incomplete or too large: {limit}")
    return state
