"""A part of `scripts/soak applications`: the programs that need lasting names or their peers."""

import pytest

from tools.applications.catalogue import APPLICATIONS
from tools.applications.life import live
from tools.lab.cluster import Cluster

FURTHER_APPLICATION = pytest.mark.variant(
    of="test_real_applications_keep_their_data_as_under_compose_and_through_moves_and_restores"
)


@pytest.mark.timeout(2400)
@pytest.mark.parametrize(
    "name",
    [
        "sqlite",
        pytest.param("etcd", marks=FURTHER_APPLICATION),
        pytest.param("rabbitmq", marks=FURTHER_APPLICATION),
    ],
)
def test_real_applications_keep_their_data_as_under_compose_and_through_moves_and_restores(
    cluster: Cluster, name: str
) -> None:
    live(cluster, [APPLICATIONS[name]], print)
