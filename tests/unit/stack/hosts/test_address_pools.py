"""The option --default-addr-pool of `stack node add`."""

import pytest

from stack.errors import UsageError
from stack.hosts.address_pools import check_same_pools, parse_pools


@pytest.mark.parametrize("text", ["", "-x", "fd00::/48", "10.0.0.0/25", "10.0.0.0/8,10.1.0.0/16"])
def test_a_pool_that_a_cluster_would_refuse_is_refused_at_once(text: str) -> None:
    with pytest.raises(UsageError, match="--default-addr-pool"):
        parse_pools([text])


def test_an_existing_cluster_accepts_only_its_own_pools() -> None:
    cluster = {"DefaultAddrPool": ["10.8.0.0/16", "10.9.0.0/16"]}
    check_same_pools((), cluster)
    check_same_pools(parse_pools(["10.9.0.1/16,10.8.0.0/16"]), cluster)
    with pytest.raises(UsageError, match="leave the option out"):
        check_same_pools(["10.8.0.0/16"], cluster)
