"""Checks --default-addr-pool of ``stack node add`` before anything is installed on a host."""

from collections.abc import Sequence
from ipaddress import IPv4Network
from typing import Final

from stack.engine.payloads import Json
from stack.errors import UsageError

_OPTION: Final = "--default-addr-pool"

_SUBNET_PREFIX_LENGTH: Final = 24
"""Each network gets a subnet of this size from a pool."""


def parse_pools(values: Sequence[str]) -> tuple[str, ...]:
    """Return the pools as a cluster stores them; a value may have several, with commas between.

    Raises:
        UsageError: a pool is invalid or too small, or overlaps another.
    """
    pools: list[IPv4Network] = []
    for text in (part for value in values for part in value.split(",")):
        try:
            pool = IPv4Network(text, strict=False)
        except ValueError:
            raise UsageError(
                f"{_OPTION} {text!r}: expected an IPv4 range such as 10.200.0.0/16"
            ) from None
        if pool.prefixlen > _SUBNET_PREFIX_LENGTH:
            raise UsageError(
                f"{_OPTION} {pool}: each network takes a /{_SUBNET_PREFIX_LENGTH}: name a larger"
                " range, such as a /16"
            )
        if any(pool.overlaps(other) for other in pools):
            raise UsageError(f"{_OPTION} {pool} overlaps another pool: name each range once")
        pools.append(pool)
    return tuple(map(str, pools))


def check_same_pools(pools: Sequence[str], cluster: Json) -> None:
    """Refuse other pools than an existing cluster has; its founding command may be repeated."""
    present = cluster.get("DefaultAddrPool") or ()
    if pools and set(pools) != set(present):
        raise UsageError(
            f"{_OPTION} is for a new cluster, and this one has"
            f" {', '.join(present) or 'the default pool'}: leave the option out. A network can have"
            " any other subnet, with ipam.config in its compose file"
        )
