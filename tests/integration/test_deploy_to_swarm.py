"""`stack deploy` refuses a real Docker Swarm, and `stack import` still reads it."""

import subprocess
from pathlib import Path

import pytest

from tools.lab.host import ROOT
from tools.lab.lab import Lab

LIMIT_S = 240
SERVICE = {
    "Name": "shop_web",
    "Labels": {"com.docker.stack.namespace": "shop"},
    "TaskTemplate": {"ContainerSpec": {"Image": "stackyard/hello:1"}},
    "Mode": {"Replicated": {"Replicas": 0}},
    "EndpointSpec": {"Mode": "dnsrr"},
}


@pytest.mark.timeout(LIMIT_S)
def test_a_swarm_is_read_and_never_changed(tmp_path: Path) -> None:
    def stack(*arguments: str, code: int) -> str:
        command = [str(ROOT / ".venv/bin/stack"), "-H", host, *arguments]
        done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=tmp_path)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stderr

    with Lab("swarm", subnet="10.77.9.0/24") as lab:
        lab.down()
        lab.up(1)
        lab.swarm(1)
        host = f"unix://{lab.host(1).engine_socket}"
        lab.engine(1, "POST", "/services/create", SERVICE)
        before = lab.engine(1, "GET", "/services")

        stack("import", "shop", "-o", "shop", code=0)
        file = tmp_path / "shop/docker-compose.yml"
        file.write_text(file.read_text().replace("hello:1", "hello:2"))
        for command in (("deploy", "-c", str(file), "shop"), ("rm", "--yes", "shop")):
            assert "use `docker stack deploy`" in stack(*command, code=1)

        after = lab.engine(1, "GET", "/services")
        assert [service["Spec"] for service in after] == [service["Spec"] for service in before]
        lab.unswarm()
