"""gRPC silently ignores unknown options, so their names are checked here."""

from pathlib import Path

import pytest
from grpc._cython import cygrpc

from cluster.rpc.settings import CHANNEL_OPTIONS, CROWDED_SERVER_OPTIONS, SESSION_OPTIONS

NAMES = sorted({name for name, _ in (*CHANNEL_OPTIONS, *CROWDED_SERVER_OPTIONS, *SESSION_OPTIONS)})


@pytest.fixture(scope="module")
def library() -> bytes:
    return Path(cygrpc.__file__).read_bytes()


@pytest.mark.parametrize("name", NAMES)
def test_the_installed_grpc_knows_the_option(name: str, library: bytes) -> None:
    assert name.encode() + b"\0" in library
