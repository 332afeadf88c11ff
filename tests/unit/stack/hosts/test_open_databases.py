"""`stack cluster upgrade` lists the ports of databases that are open to everybody."""

from typing import Any

from stack.engine_api.well_known import PUBLIC_PORTS_LABEL, UNLIMITED_PORTS_LABEL
from stack.hosts.open_databases import open_database_ports


def service(name: str, target: int, labels: dict[str, str] | None = None) -> Any:
    spec = {
        "Name": name,
        "Labels": labels,
        "TaskTemplate": {"ContainerSpec": {"Image": "postgres:17"}},
        "EndpointSpec": {"Ports": [{"TargetPort": target, "PublishedPort": 10_000 + target}]},
    }
    return {"Spec": spec}


def test_the_last_release_has_opened_each_port_without_a_choice() -> None:
    services = [
        service("db", 5432),
        service("metrics", 9187),
        service("public", 5432, {PUBLIC_PORTS_LABEL: "15432"}),
    ]
    assert list(open_database_ports({}, services)) == ["port 15432 of db"]


def test_a_port_that_the_managers_have_closed_is_not_listed() -> None:
    services = [service("closed", 5432), service("old", 5432, {UNLIMITED_PORTS_LABEL: "yes"})]
    listed = open_database_ports({"StackyardRelease": "0.8.0"}, services)
    assert list(listed) == ["port 15432 of old"]
