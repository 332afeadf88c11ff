"""A part of `scripts/soak applications`: the programs that need lasting names or their peers."""

import pytest

from tools.applications.catalogue import APPLICATIONS
from tools.applications.life import live
from tools.lab.cluster import Cluster


@pytest.mark.timeout(2400)
def test_real_applications_keep_their_data_as_under_compose_and_through_moves_and_restores(
    cluster: Cluster,
) -> None:
    live(cluster, [APPLICATIONS[name] for name in ("rabbitmq", "etcd", "sqlite")], print)
