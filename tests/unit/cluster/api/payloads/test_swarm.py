import msgspec
import pytest

from cluster.api.payloads.swarm import decode_init, decode_join, decode_node_spec
from cluster.api.versions import NEWEST
from cluster.engine.api_version import ApiVersion
from cluster.errors import InvalidArgument
from cluster.model.cluster import DEFAULT_HEARTBEAT_PERIOD_NS
from tests.unit.cluster.api.golden_files import golden


def test_a_recorded_init_request_gets_the_defaults() -> None:
    request = decode_init(msgspec.json.encode(golden("swarm-init-request")), NEWEST)
    assert request.advertise_addr == "127.0.0.1"
    assert request.availability == "active"
    assert request.spec.name == "default"
    assert request.spec.orchestration.task_history_retention_limit == 5
    assert request.spec.dispatcher.heartbeat_period == DEFAULT_HEARTBEAT_PERIOD_NS
    assert request.spec.raft.election_tick == 10


def test_auto_lock_is_accepted_in_both_places() -> None:
    given = decode_init(b'{"AutoLockManagers":true}', NEWEST)
    assert given.spec.encryption_config.auto_lock_managers


def test_pools_and_data_path_port_are_ignored_for_old_clients() -> None:
    body = b'{"DefaultAddrPool":["10.0.0.0/8"],"SubnetSize":26,"DataPathPort":4000}'
    seen = [
        (given.default_addr_pool, given.subnet_size, given.data_path_port)
        for minor in (38, 39, 40)
        for given in [decode_init(body, ApiVersion(1, minor))]
    ]
    assert seen == [((), 0, 0), (("10.0.0.0/8",), 26, 0), (("10.0.0.0/8",), 26, 4000)]


def test_a_join_without_a_token_or_manager_is_rejected() -> None:
    with pytest.raises(InvalidArgument, match="JoinToken"):
        decode_join(b'{"RemoteAddrs":["a:1"]}')
    with pytest.raises(InvalidArgument, match="RemoteAddrs"):
        decode_join(b'{"JoinToken":"SWMTKN-1-x-y"}')
    with pytest.raises(InvalidArgument, match="invalid Availability"):
        decode_join(b'{"JoinToken":"t","RemoteAddrs":["a:1"],"Availability":"x"}')


def test_a_join_request_does_not_show_its_token() -> None:
    request = decode_join(b'{"JoinToken":"SWMTKN-1-x-y","RemoteAddrs":["a:1"]}')
    assert "SWMTKN" not in repr(request)


def test_an_invalid_or_missing_role_is_rejected() -> None:
    spec = decode_node_spec(b'{"role":"manager","availability":"drain","Labels":{"A":"b"}}')
    assert (spec.role, spec.availability, spec.labels) == ("manager", "drain", {"A": "b"})
    with pytest.raises(InvalidArgument, match='invalid Role: "boss"'):
        decode_node_spec(b'{"Role":"boss","Availability":"active"}')
    with pytest.raises(InvalidArgument, match='invalid Role: ""'):
        decode_node_spec(b'{"Availability":"active"}')
    with pytest.raises(InvalidArgument, match='invalid Availability: "x"'):
        decode_node_spec(b'{"Role":"worker","Availability":"x"}')
