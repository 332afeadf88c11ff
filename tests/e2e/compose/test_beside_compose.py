"""A deployment is rehearsed while the real Compose runs the project, and follows its end."""

import pytest

from tools.lab.cluster import MANAGER, Cluster, wait_for
from tools.lab.programs import tool
from tools.workloads.checkouts import AT_ONCE, Checkout
from tools.workloads.deploying_machines import manager

IMAGE = "stackyard/test:1"
SERVICES = {
    "db": {
        "image": IMAGE,
        "entrypoint": ["sh", "-c", "echo row >>/state/rows; exec sleep 900"],
        "restart": "always",
        "stop_signal": "SIGKILL",
        "ports": ["8091:80"],
        "volumes": ["rows:/rows", "./state:/state"],
    },
}


@pytest.mark.variant(of="test_the_commands_of_a_readme_have_the_results_of_docker_compose")
def test_a_preview_names_what_compose_holds_and_the_switch_warns_of_no_writer(
    cluster: Cluster,
) -> None:
    compose = f"env -u DOCKER_HOST {tool('compose')}/cli-plugins/docker-compose"
    with manager(cluster, MANAGER) as server:
        project = Checkout(server, "beside")
        project.describe(SERVICES, volumes={"rows": {}})
        project.type(f"{compose} up -d")
        wait_for("data", (project.directory / "state/rows").exists)

        for command in (f"stack deploy --dry-run {AT_ONCE}", "stack diff --resolve-image never"):
            said = project.type(command, code=10)
            assert "+ service beside_db" in said
            assert "network beside_default, port 8091/tcp" in said
            assert "warning" not in said
        assert "docker compose down" in project.deploy(code=1)
        assert cluster.service_names() == set()

        project.type(f"{compose} stop; env -u DOCKER_HOST docker network rm beside_default")
        assert "two writers" not in project.deploy(), "the stopped container is kept"
        assert project.inside("db", "cat /state/rows").split() == ["row", "row"]
        cluster.remove_services()
