"""Runs nftables commands through libnftables, with one context for each namespace.

A context belongs to the namespace in which it was created and works from any thread. A change takes
0.15 ms with an open context, and 15 ms with a new `nft` process.
"""

import ctypes
import functools
import json
import os
import re
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from ctypes.util import find_library
from pathlib import Path
from typing import Any, Final

from cluster.errors import FailedPrecondition
from cluster.network.kernel.namespaces import identity, inside
from cluster.system.netlink_socket import (
    NETLINK_NETFILTER,
    NetlinkSocket,
    attribute,
    attributes,
    messages,
    netfilter_header,
)

# of linux/netfilter/nf_tables.h
CHANGES_GROUP: Final = 1 << 6  # NFNLGRP_NFTABLES as a mask
_GET_TABLE = 10 << 8 | 1
_GET_CHAIN: Final = 10 << 8 | 4
_NEW_GENERATION: Final = 10 << 8 | 15
_TABLE_NAME = 1
_CHAIN_HOOK: Final = 4
_HOOK_NUMBER: Final = 1
_INPUT_HOOK: Final = (1).to_bytes(4)  # NF_INET_LOCAL_IN
_JSON: Final = 1 << 4  # this and the next are output flags of nftables/libnftables.h
_TERSE: Final = 1 << 11
_FAMILIES: Final = {"inet": 1, "ip": 2, "ip6": 10}
_FD_SETSIZE: Final = 1024
_NOTHING: Final = os.open(os.devnull, os.O_RDONLY)
_LOW_DESCRIPTOR: Final = os.dup(_NOTHING)  # taken at the start, while low numbers are free
_LOW_DESCRIPTOR_LOCK: Final = threading.Lock()


class RulesError(Exception):
    """The kernel or the library refused commands: a bug here, or a missing kernel module."""


class Nftables:
    """A libnftables context in one namespace."""

    def __init__(self, namespace: str = "") -> None:
        """Create the context; the namespace "" is that of the calling thread.

        Raises:
            FailedPrecondition: the library is not installed.
        """
        self._library = _load()
        self._namespace = namespace
        self._identity = identity(namespace)
        self._context: int | None = None
        self._open()

    def _open(self) -> None:
        with inside(self._namespace):
            self.close()
            self._context = self._library.nft_ctx_new(0)
        self._has_cache = False
        self._library.nft_ctx_buffer_error(self._context)
        self._library.nft_ctx_buffer_output(self._context)

    def _is_namespace_gone(self) -> bool:
        return bool(self._namespace) and identity(self._namespace) != self._identity

    def run(self, text: str) -> str:
        """Run commands of `nft` as one transaction and return their output.

        Raises:
            RulesError: the transaction was refused; nothing has changed.
        """
        assert self._context is not None, "closed"
        self._has_cache = True
        with _low_descriptor(self._context):
            failed = self._library.nft_run_cmd_from_buffer(self._context, text.encode())
        output: bytes = self._library.nft_ctx_get_output_buffer(self._context)
        if failed:
            message: bytes = self._library.nft_ctx_get_error_buffer(self._context)
            text = message.decode(errors="replace").strip()
            # The context would continue as if the refused transaction had succeeded.
            self._open()
            raise RulesError(text)
        return output.decode(errors="replace")

    def ruleset(self) -> list[dict[str, Any]]:
        """Return all tables as in libnftables-json(5), without the elements of named sets.

        It is empty if the library cannot list them, as when it was built without JSON.
        """
        self._library.nft_ctx_output_set_flags(self._context, _JSON | _TERSE)
        try:
            return list(json.loads(self.run("list ruleset"))["nftables"])
        except RulesError, ValueError:
            return []
        finally:
            self._library.nft_ctx_output_set_flags(self._context, 0)

    def has_table(self, family: str, name: str) -> bool:
        """Return whether a table exists; another program may have flushed the ruleset.

        The kernel is asked directly, as the library would fill its cache.
        """
        if self._is_namespace_gone():
            return False
        with inside(self._namespace), closing(NetlinkSocket(NETLINK_NETFILTER)) as kernel:
            return has_table(kernel, family, name)

    def drop_cache(self) -> None:
        """Free the library's cache, which takes half a MiB for each table of any program."""
        if self._has_cache and not self._is_namespace_gone():
            self._open()

    def counters(self, family: str, table: str) -> dict[str, int]:
        """Return the packets of each named counter of a table; none if the table does not exist."""
        try:
            return parse_counters(self.run(f"list counters table {family} {table}"))
        except RulesError:
            return {}

    def counter(self, family: str, table: str, name: str) -> int:
        """Return the packets of one named counter."""
        return parse_counters(self.run(f"list counter {family} {table} {name}"))[name]

    def close(self) -> None:
        """Free the context."""
        if self._context is not None:
            self._library.nft_ctx_free(self._context)
            self._context = None


def has_table(kernel: NetlinkSocket, family: str, name: str) -> bool:
    """Return whether a table exists in the namespace of a socket."""
    named = netfilter_header(_FAMILIES[family]) + attribute(_TABLE_NAME, f"{name}\0".encode())
    try:
        return bool(kernel.request(_GET_TABLE, named))
    except OSError:
        return False


def tables_at_input() -> set[str]:
    """Return the names of the tables with a chain at the input, in the calling thread's namespace.

    The kernel is asked directly, which takes a fraction of the time that a listing does.
    """
    header = netfilter_header(socket.AF_UNSPEC)
    with closing(NetlinkSocket(NETLINK_NETFILTER)) as kernel:
        chains = [attributes(one, len(header)) for one in kernel.dump(_GET_CHAIN, header)]
    return {
        chain[_TABLE_NAME].rstrip(b"\0").decode(errors="replace")
        for chain in chains
        if attributes(chain.get(_CHAIN_HOOK, b"")).get(_HOOK_NUMBER) == _INPUT_HOOK
    }


def changes_only(table: str, notification: bytes) -> bool:
    """Return whether a notification of `CHANGES_GROUP` concerns no other table than this one."""
    name = f"{table}\0".encode()
    return all(
        attributes(body, len(netfilter_header())).get(_TABLE_NAME) == name
        for kind, _, body in messages(notification)
        if kind != _NEW_GENERATION  # it ends each transaction
    )


def parse_counters(listing: str) -> dict[str, int]:
    """Return the packets of each counter in a listing."""
    return {name: int(packets) for name, packets in _COUNTER.findall(listing)}


_COUNTER: Final = re.compile(r"counter (\S+) \{\s*packets (\d+)")


@contextmanager
def _low_descriptor(context: int) -> Iterator[None]:
    """Have a context use its socket under a number that select() accepts.

    The library calls select(), which aborts the process for a number from 1024 on, and it has no
    function that replaces the socket. But `struct nft_ctx` begins with a pointer to `struct
    mnl_socket`, and that begins with the number. This layout is private, so only a process that has
    had so many descriptors relies on it.
    """
    table_size = int(Path("/proc/self/status").read_text().partition("FDSize:")[2].split()[0])
    with ExitStack() as undo:
        if table_size > _FD_SETSIZE:
            number = ctypes.POINTER(ctypes.c_int).from_address(context).contents
            undo.enter_context(_LOW_DESCRIPTOR_LOCK)
            os.dup2(number.value, _LOW_DESCRIPTOR, inheritable=False)
            undo.callback(os.dup2, _NOTHING, _LOW_DESCRIPTOR, inheritable=False)
            undo.callback(setattr, number, "value", number.value)
            number.value = _LOW_DESCRIPTOR
        yield


@functools.cache
def _load() -> Any:
    try:
        library = ctypes.CDLL(find_library("nftables") or "libnftables.so.1")
    except OSError as error:
        raise FailedPrecondition(
            "libnftables.so.1 is not installed on this machine: install the package libnftables1"
        ) from error
    pointer = ctypes.c_void_p
    text = ctypes.c_char_p
    library.nft_ctx_new.restype = pointer
    library.nft_ctx_new.argtypes = [ctypes.c_uint32]
    for name in ("nft_ctx_buffer_error", "nft_ctx_buffer_output", "nft_ctx_free"):
        getattr(library, name).argtypes = [pointer]
    library.nft_ctx_free.restype = None
    library.nft_ctx_output_set_flags.argtypes = [pointer, ctypes.c_uint]
    library.nft_run_cmd_from_buffer.argtypes = [pointer, text]
    for name in ("nft_ctx_get_error_buffer", "nft_ctx_get_output_buffer"):
        getattr(library, name).argtypes = [pointer]
        getattr(library, name).restype = text
    return library
