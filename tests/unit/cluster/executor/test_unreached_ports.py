"""The warning about a server that listens where its visitors do not arrive."""

from ipaddress import ip_address

import pytest
from msgspec.structs import replace

from cluster.executor.ports import port_check
from cluster.executor.ports.tcp_sockets import TcpSocket
from cluster.model.services.endpoint import EndpointSpec, PortConfig
from tests.unit.cluster.executor.tasks import a_task


@pytest.mark.parametrize(
    ("address", "warnings"), [("10.0.1.3", 0), ("0.0.0.0", 0), ("10.0.2.3", 1)]
)
def test_only_the_address_in_another_network_gets_a_warning(monkeypatch, address, warnings):
    listener = TcpSocket(ip_address(address), port=80, cookie=b"", queued=0, inode=1)
    monkeypatch.setattr(port_check, "listeners", lambda _: [listener])
    task = replace(
        a_task(), endpoint_spec=EndpointSpec(ports=(PortConfig(protocol="tcp", target_port=80),))
    )
    assert len(port_check.unreached_ports(task, 1, "10.0.1.3")) == warnings
