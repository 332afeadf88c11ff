"""A pipeline that reaches a manager with a deploy token."""

import json
import subprocess
from pathlib import Path

from tools.lab.cluster import MANAGER, Cluster
from tools.workloads.tcp_manager import PORT

CLIENT = 2  # the host on which the pipeline's commands run


class Pipeline:
    """Commands on another host, which has a token and no certificate."""

    def __init__(self, cluster: Cluster, directory: Path, token: str) -> None:
        self._cluster, self._directory, self._token = cluster, directory, token
        self.set_header(token)

    def set_header(self, token: str) -> None:
        """What the stock client sends with each request."""
        config = {"HttpHeaders": {"Authorization": f"Bearer {token}"}}
        (self._directory / "config.json").write_text(json.dumps(config))

    def __call__(self, program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [
            "env",
            f"DOCKER_HOST=tcp://{self._cluster.address(MANAGER)}:{PORT}",
            "DOCKER_TLS_VERIFY=1",
            f"DOCKER_CERT_PATH={self._directory}",
            f"DOCKER_CONFIG={self._directory}",
            *([f"STACK_TOKEN={self._token}"] if program != "docker" else []),
            program,
            *arguments,
        ]
        return self._cluster.lab.enter(CLIENT, *command, check=False)

    def ok(self, program: str, *arguments: str) -> str:
        done = self(program, *arguments)
        assert done.returncode == 0, f"{arguments}\n{done.stdout}\n{done.stderr}"
        return done.stdout

    def refused(self, message: str, program: str, *arguments: str) -> None:
        done = self(program, *arguments)
        assert done.returncode != 0, f"{arguments}: {done.stdout}"
        assert message in done.stderr, f"{arguments}: {done.stderr}"
