"""Which lost packets keep a host out of the cluster."""

import pytest

from cluster.model.volumes.volume import LINK_PORT
from stack.engine_api.well_known import ENCRYPT_LABEL
from stack.hosts.ports import CONTROL, VOLUMES, Arrivals, Peer, PortCheck, Ports

PLAIN = Ports.of({})
ENCRYPTED = Ports.of({"Spec": {"Labels": {ENCRYPT_LABEL: "true"}}})


@pytest.mark.parametrize(
    ("ports", "is_manager", "lost", "is_error"),
    [
        (PLAIN, False, "4789/udp", True),
        (PLAIN, False, "4788/udp", False),
        (ENCRYPTED, False, "4789/udp", False),
        (ENCRYPTED, False, "4788/udp", True),
        (PLAIN, False, "2377/tcp", False),
        (PLAIN, True, "2377/tcp", True),
        (PLAIN, True, f"{LINK_PORT}/tcp", False),
    ],
)
def test_a_port_that_is_not_needed_yet_is_a_warning(
    ports: Ports, is_manager: bool, lost: str, is_error: bool
) -> None:
    login = object()
    old = Peer("old", "10.0.0.1", True, login, node_id="n1")  # type: ignore[arg-type]
    new = Peer("new", "10.0.0.2", is_manager, login)  # type: ignore[arg-type]

    def arrivals(other: Peer, to_it: str, from_it: str) -> Arrivals:
        connected = {f"{other.address} {port}" for port in (CONTROL, VOLUMES) if port != to_it}
        heard = {f"{other.address} {port}" for port in ports if port != from_it}
        return Arrivals(set(), connected, heard, {})

    found = {old: arrivals(new, lost, ""), new: arrivals(old, "", lost)}
    error, warning = PortCheck([old, new], ports).problems(new, [old], found)
    assert f": {lost} from 10.0.0.1 to 10.0.0.2" in (error if is_error else warning)
    assert not (warning if is_error else error)


def test_a_host_whose_packets_arrive_from_another_address_is_refused() -> None:
    login = object()
    old = Peer("old", "10.0.0.1", True, login, node_id="n1")  # type: ignore[arg-type]
    new = Peer("new", "10.0.0.2", False, login)  # type: ignore[arg-type]
    seen = {f"{new.address} {PLAIN.needed}": "10.0.0.50"}
    found = {old: Arrivals(set(), set(), set(), seen), new: Arrivals(set(), set(), set(), {})}
    error, _ = PortCheck([old, new], PLAIN).problems(new, [old], found)
    assert "NAT" in error
    assert "10.0.0.50" in error
