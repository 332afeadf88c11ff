import pytest

from cluster.daemon.membership.addresses import (
    address_towards,
    resolve_advertise_addr,
    resolve_data_path_addr,
    resolve_listen_addr,
    with_port,
)
from cluster.errors import InvalidArgument


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("10.0.0.1", "10.0.0.1:2377"),
        ("10.0.0.1:99", "10.0.0.1:99"),
        ("host.example", "host.example:2377"),
        ("fd00::1", "[fd00::1]:2377"),
        ("[fd00::1]:99", "[fd00::1]:99"),
    ],
)
def test_an_address_gets_the_default_port(given: str, expected: str) -> None:
    assert with_port(given) == expected


@pytest.mark.parametrize("given", [":2377", "host:", "host:0", "host:70000", "host:abc"])
def test_an_invalid_address_is_rejected(given: str) -> None:
    with pytest.raises(InvalidArgument, match=r"write HOST or HOST:PORT"):
        with_port(given)


def test_the_listen_address_may_be_an_interface() -> None:
    assert resolve_listen_addr("") == ("0.0.0.0", 2377)
    assert resolve_listen_addr("lo:4000") == ("127.0.0.1", 4000)
    assert resolve_listen_addr("127.0.0.1") == ("127.0.0.1", 2377)
    with pytest.raises(InvalidArgument, match="neither an IP address nor an interface"):
        resolve_listen_addr("nosuch0:2377")


def test_the_advertise_address_must_be_a_local_one_or_an_explicit_other_one() -> None:
    assert resolve_advertise_addr("lo", "0.0.0.0") == "127.0.0.1"
    assert resolve_advertise_addr("127.0.0.1:2377", "0.0.0.0") == "127.0.0.1"
    with pytest.raises(InvalidArgument, match="not an address of this machine"):
        resolve_advertise_addr("192.0.2.77", "0.0.0.0")
    assert resolve_advertise_addr("192.0.2.77", "0.0.0.0", is_certain=True) == "192.0.2.77"
    assert resolve_advertise_addr("8.8.8.8", "0.0.0.0") == "8.8.8.8"  # public, as by 1:1 NAT
    for wrong in ("10.0.0.256", "nosuch0"):
        with pytest.raises(InvalidArgument, match="neither an IP address nor an interface"):
            resolve_advertise_addr(wrong, "0.0.0.0", is_certain=True)
    with pytest.raises(InvalidArgument, match=r"of one machine, not 224\.0\.0\.1"):
        resolve_advertise_addr("224.0.0.1", "0.0.0.0", is_certain=True)
    with pytest.raises(InvalidArgument, match="non-zero"):
        resolve_advertise_addr("0.0.0.0", "0.0.0.0")


def test_a_single_listen_address_is_advertised() -> None:
    assert resolve_advertise_addr("", "127.0.0.1") == "127.0.0.1"


def test_the_address_towards_a_manager_is_that_of_the_route() -> None:
    assert address_towards("127.0.0.1:2377") == "127.0.0.1"


def test_the_data_path_address_may_differ_from_the_advertised_one() -> None:
    assert resolve_data_path_addr("", "10.0.0.1") == ""
    assert resolve_data_path_addr("10.0.0.1", "10.0.0.1") == ""
    assert resolve_data_path_addr("lo", "127.0.0.1") == ""
    assert resolve_data_path_addr("lo", "10.0.0.1") == "127.0.0.1"
    assert resolve_data_path_addr("8.8.8.8", "10.0.0.1") == "8.8.8.8"
    with pytest.raises(InvalidArgument, match=r"data path address 192\.0\.2\.77 is not an address"):
        resolve_data_path_addr("192.0.2.77", "10.0.0.1")
    with pytest.raises(InvalidArgument, match=r"data path address '1\.2' is neither"):
        resolve_data_path_addr("1.2", "10.0.0.1")


def test_ipv6_addresses_are_advertised_in_one_spelling_unless_they_are_link_local() -> None:
    assert resolve_advertise_addr("[2001:DB8:0::1]:99", "::", is_certain=True) == "2001:db8::1"
    assert resolve_advertise_addr("::ffff:127.0.0.1", "::") == "127.0.0.1"
    for wrong in ("fe80::1", "2001:db8::1%eth0"):
        with pytest.raises(InvalidArgument, match="is link-local"):
            resolve_advertise_addr(wrong, "::", is_certain=True)
