"""After each of a random series of commands, a cluster runs the same code as Docker Compose.

The rule in docs/reference/images.md differs from Compose in two cases. No step here is rolled back;
tests/unit/stack/cli/test_chosen_images.py covers that. And Compose's ``run --build`` moves the image's tag, so that the
next ``up`` deploys what was built for one command: `Compose.run_with_build` undoes that.
"""

import random
from collections.abc import Iterator
from pathlib import Path

from tests.support.built_project import BuiltProject
from tools.lab.cluster import Cluster
from tools.lab.programs import tool
from tools.support.random_cases import seeds
from tools.support.small_image import import_small

COMPOSE_HOST = 2
LAPTOP = 3
SEEDS = 1

RUN = "run --rm -T --build web cat /code"
COMMANDS = ("build", "up -d", "up -d", "up -d --build", RUN, "restart", "down")
VERSIONS = ("one", "two", "three")  # so few that the same bytes are built again


class Compose:
    """The real Docker Compose, on one host's engine."""

    def __init__(self, cluster: Cluster, project: BuiltProject) -> None:
        self._project = project
        self._program = str(tool("compose") / "cli-plugins/docker-compose")
        self._config = f"DOCKER_CONFIG={cluster.docker_config}"
        self._image = f"{project.name}-web"

    def __call__(self, words: str) -> str:
        command = (self._config, self._program, *words.split())
        return self._project.run(COMPOSE_HOST, *command).stdout

    def run_with_build(self) -> str:
        """Do as `RUN` says, and then give the image's tag its former meaning."""
        former = f"{self._image}:former"
        had_image = bool(self._docker("images", "--quiet", f"{self._image}:latest"))
        if had_image:
            self._docker("tag", self._image, former)
        output = self(RUN)
        tagged = self._docker("run", "--rm", "--network", "none", self._image, "cat", "/code")
        assert output.endswith(tagged), "Compose no longer moves the tag: remove this exception"
        if had_image:
            self._docker("tag", former, self._image)
        else:
            self._docker("rmi", self._image)
        return output

    def running_code(self) -> str:
        """Return the code in the service's container, "" if none runs."""
        container = self._docker("ps", "--quiet", "--filter", f"name={self._image}-1").strip()
        return self._docker("exec", container, "cat", "/code") if container else ""

    def _docker(self, *words: str) -> str:
        return self._project.run(COMPOSE_HOST, "docker", *words).stdout


def steps_of(seed: int) -> Iterator[tuple[str, str]]:
    """Yield the code to write and the command to run; each command comes once, and then a last `up`."""
    rng = random.Random(seed)
    for command in rng.sample(COMMANDS, len(COMMANDS)):
        yield rng.choice(VERSIONS), command
    yield rng.choice(VERSIONS), "up -d"


def play(cluster: Cluster, project: BuiltProject, seed: int) -> None:
    compose = Compose(cluster, project)
    played = []
    expected = ""
    try:
        for code, command in steps_of(seed):
            if command == "restart" and not expected:
                continue
            played.append(f"{code}: {command}")
            story = f"--seed {seed}: {played}"
            project.edit(code)
            if command == RUN:
                assert compose.run_with_build().endswith(code), story
                assert project.stack(RUN).stdout == code, story
            else:
                compose(command)
                project.stack(command.replace("up -d", "up -d --stable 0"))
            expected = compose.running_code()
            assert project.running_code() == expected, story
        assert expected in VERSIONS
    finally:
        compose("down")


def test_the_same_code_runs_as_with_docker_compose(
    cluster: Cluster, tmp_path: Path, only_seed: int | None
) -> None:
    import_small(cluster.lab, COMPOSE_HOST, LAPTOP)
    for seed in seeds(SEEDS, only_seed):
        name = f"played{seed}"
        play(cluster, BuiltProject(cluster, tmp_path / name, name, LAPTOP), seed)
