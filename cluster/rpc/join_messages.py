"""The messages of the join protocol: one request and one response for each connection.

`cluster.rpc.join_client` sends the request of a joining node, `cluster.rpc.join_server` responds.
A message is one frame: its length in 4 bytes, most significant first, and a MessagePack body.
"""

import asyncio
from typing import Final, Protocol

import msgspec

from cluster.ca.credentials import Issued
from cluster.model.nodes.node import Availability
from cluster.model.spec_struct import ObjectStruct

_LENGTH_BYTES: Final = 4
_MAX_FRAME_BYTES: Final = 64 * 1024


class GetRootCa(ObjectStruct, frozen=True, kw_only=True, gc=False, tag="get-root-ca"):
    """Requests the root certificate, which the client compares with the digest in its token."""


class IssueCertificate(ObjectStruct, frozen=True, kw_only=True, gc=False, tag="issue"):
    """Requests membership; sent only to a manager with a certificate under the verified root."""

    token: str
    csr_pem: str
    availability: Availability = "active"
    manager_addr: str = ""  # host:port for other nodes, if the node becomes a manager
    network_addr: str = ""  # IP address for the traffic of networks
    newest_format: int = 1  # that the node reads, for a leader of 0.7.0
    version: str = ""  # of its stackd

    def __repr__(self) -> str:
        """Leave the token out."""
        return "IssueCertificate(...)"


class RootCaResponse(ObjectStruct, frozen=True, kw_only=True, gc=False, tag="root-ca"):
    """The root certificate."""

    root_ca_pem: str


class IssuedResponse(ObjectStruct, frozen=True, kw_only=True, gc=False, tag="issued"):
    """The new member's identity."""

    certificate: Issued


class ErrorResponse(ObjectStruct, frozen=True, kw_only=True, gc=False, tag="refused"):
    """The error that the request ended with, and the leader's address if that would help."""

    kind: str
    message: str
    leader_addr: str = ""


JoinRequest = GetRootCa | IssueCertificate
JoinResponse = RootCaResponse | IssuedResponse | ErrorResponse

REQUESTS: Final[msgspec.msgpack.Decoder[JoinRequest]] = msgspec.msgpack.Decoder(JoinRequest)
RESPONSES: Final[msgspec.msgpack.Decoder[JoinResponse]] = msgspec.msgpack.Decoder(JoinResponse)


class InvalidFrame(Exception):
    """The peer sent something else than a message of this protocol."""


class Reader(Protocol):
    """The part of `asyncio.StreamReader` with which a frame is read."""

    async def readexactly(self, size_bytes: int, /) -> bytes:
        """Return so many bytes, or raise `asyncio.IncompleteReadError`."""


def frame_of(message: JoinRequest | JoinResponse) -> bytes:
    """Return a message as it is sent."""
    body = msgspec.msgpack.encode(message)
    return len(body).to_bytes(_LENGTH_BYTES, "big") + body


async def write_frame(writer: asyncio.StreamWriter, message: JoinRequest | JoinResponse) -> None:
    """Send one message."""
    writer.write(frame_of(message))
    await writer.drain()


async def read_frame[Message](reader: Reader, decoder: msgspec.msgpack.Decoder[Message]) -> Message:
    """Read one message of a kind.

    Raises:
        InvalidFrame: it is none that this version knows.
    """
    try:
        length = int.from_bytes(await reader.readexactly(_LENGTH_BYTES), "big")
        if length > _MAX_FRAME_BYTES:
            raise InvalidFrame(
                f"a message of {length} bytes exceeds the limit of {_MAX_FRAME_BYTES}"
            )
        return decoder.decode(await reader.readexactly(length))
    except asyncio.IncompleteReadError as error:
        raise InvalidFrame("the connection ended before the message was complete") from error
    except (msgspec.DecodeError, RecursionError) as error:  # the latter if nested deeply
        raise InvalidFrame("invalid message") from error
