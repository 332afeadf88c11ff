"""A host name goes wherever the data goes; `scripts/soak applications` tries real programs."""

from tools.lab.cluster import Cluster, idle
from tools.workloads.checkouts import Checkout
from tools.workloads.deploying_machines import laptop

NAMED = {
    **idle(),
    "network_mode": "none",
    "command": "sh -c '[ -s /data/name ] || hostname > /data/name; exec sleep infinity'",
    "stop_signal": "SIGKILL",
    "volumes": ["data:/data"],
    "healthcheck": {"test": "hostname | grep -f /data/name", "interval": "3s"},
}
VOLUMES = {"data": {"x-stack": {"backups": 1}}}


def test_a_host_name_outlives_a_rename_and_comes_with_copies_of_the_data(cluster: Cluster) -> None:
    with laptop(cluster) as machine:
        shop = Checkout(machine, "shop")
        shop.describe({"mq": NAMED}, volumes=VOLUMES)
        shop.deploy()
        name = shop.inside("mq", "hostname")
        assert name.startswith("mq-1-")

        shop.describe({"broker": NAMED}, volumes=VOLUMES)
        shop.deploy("--prune")
        assert shop.inside("broker", "hostname") == name
        cluster.stack("backup", "run", "shop_data")
        assert "healthy on a clone" in shop.type("stack backup verify shop_data")

        staging = Checkout(machine, "staging")
        staging.describe({"broker": NAMED}, volumes={"data": {}})
        staging.deploy("staging")
        own_name = staging.inside("broker", "hostname")
        assert own_name != name
        staging.type("stack volume save staging_data -o own.tar")
        cluster.stack("backup", "restore", "shop_data", "--to-volume", "staging_data", "--yes")
        assert staging.inside("broker", "hostname") == name
        staging.type("stack volume load staging_data -i own.tar")
        assert staging.inside("broker", "hostname") == own_name


def test_a_service_of_dockers_client_has_the_id_of_its_container(cluster: Cluster) -> None:
    cluster.docker(
        *("service", "create", "--detach", "--no-resolve-image", "--name", "plain"),
        *("--mount", "source=plain,target=/data", "stackyard/test:1"),
    )
    [container] = cluster.wait_running("plain", 1)
    assert cluster.inspect(container)["Config"]["Hostname"] == container.id[:12]
