"""A webhook outside the cluster gets the test message, and then the alert about a real problem."""

from pathlib import Path

from tests.e2e.monitoring.webhooks import webhook_of
from tools.lab.cluster import Cluster, lean, wait_for


def test_a_webhook_hears_of_a_service_that_cannot_run(cluster: Cluster, tmp_path: Path) -> None:
    log = tmp_path / "messages"
    nowhere = lean(placement={"constraints": ["node.hostname == absent"]})
    cluster.deploy("shop", {"web": nowhere}, "--detach")
    with webhook_of(cluster, log) as problems:
        assert "This is a test" in log.read_text()
        wait_for("the alert", lambda: "shop_web" in problems(), limit_s=300, pause_s=1)
