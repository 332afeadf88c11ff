"""Runs containers that belong to no service in the cluster's networks."""

from tools.lab.cluster import Cluster, Container

IMAGE = "stackyard/hello:1"


def run(cluster: Cluster, host: int, name: str, *options: str) -> Container:
    """Run a plain container through a host's stackd."""
    made = cluster.docker("run", "-d", "--name", name, *options, IMAGE, host=host)
    return Container(host=host, id=made.stdout.strip(), service="", task="", state="running")


def create(cluster: Cluster, name: str, *options: str) -> None:
    cluster.docker("network", "create", "-d", "overlay", *options, name)


def address(cluster: Cluster, container: Container, network: str) -> str:
    found = cluster.inspect(container)["NetworkSettings"]["Networks"][network]
    return str(found["IPAddress"])
