"""Registry addresses near the manager, which deploy tokens may not have it call."""

import pytest

from cluster.api.routes.images import is_near


@pytest.mark.parametrize(
    "host",
    [
        "127.0.0.1",
        "127.0.0.1:2375",
        "[::1]",
        "[::1]:2375",
        "[::ffff:127.0.0.1]:2375",
        "0.0.0.0",
        "169.254.0.1:80",
        "[fe80::1]",
        "localhost",
        "a.localhost:5000",
    ],
)
def test_loopback_and_link_local_hosts_are_near(host: str) -> None:
    assert is_near(host)


@pytest.mark.parametrize(
    "host", ["10.0.0.9", "[fd00::1]:5000", "registry.example:5000", "localhost.example", "", "["]
)
def test_other_hosts_are_not_near(host: str) -> None:
    assert not is_near(host)
