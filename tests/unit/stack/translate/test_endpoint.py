"""Published ports, even very many."""

from stack.compose.types import Port, Service
from stack.translate.networks import endpoint_spec


def test_all_ports_are_published_once_in_linear_time() -> None:
    every = Port(target=80, published=1, published_end=65_535)
    ports = endpoint_spec(Service(name="a", image="i", ports=(every, every)))["Ports"]
    assert [port["PublishedPort"] for port in ports] == list(range(1, 65_536))
