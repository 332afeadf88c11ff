"""What `stack build` asks of Docker's client; tests/e2e/images/test_builds.py has real builders."""

import os
from pathlib import Path
from typing import Any

import pytest

from tests.unit.stack.cli.command_line import DEPLOY, Cli

PROJECT = """
services:
  web:
    build: {dockerfile_inline: FROM scratch, args: {A: of-file, B: of-file, C: of-file}}
    depends_on: [db]
  db: {image: postgres, depends_on: [api]}
  api: {build: {dockerfile_inline: FROM scratch}}
  tool: {build: {dockerfile_inline: FROM scratch}, profiles: [tools]}
"""
AMD64 = "linux/amd64"
ARM64 = "linux/arm64"
BOTH = f"{AMD64},{ARM64}"


class Docker:
    """Stands for Docker's client, as no test machine has builders of all kinds."""

    def __init__(self, cli: Cli, directory: Path) -> None:
        self._cli = cli
        self._program = directory / "docker"
        self._calls = directory / "calls"
        self.install()

    def install(self, platforms: str = AMD64, *, has_buildx: bool = True) -> None:
        self._program.write_text(f"""#!/bin/sh
            case "$1 $2" in
            "buildx version") exit {int(not has_buildx)} ;;
            "buildx inspect") echo 'Platforms: {platforms.replace(",", "*, ")}' ;;
            *) echo "$@" >>{self._calls} ;;
            esac""")
        self._program.chmod(0o755)

    def build(self, *words: str, code: int = 0) -> dict[str, list[str]]:
        """Run `stack build`; returns the arguments of each build, by its image."""
        self._cli("build", "--no-push", *words, code=code)
        return self.take_calls()

    def take_calls(self) -> dict[str, list[str]]:
        self._calls.touch()
        calls = [line.split() for line in self._calls.read_text().splitlines()]
        self._calls.unlink()
        return {value_of("--tag", words): words for words in calls}

    def platforms(self, code: int = 0) -> dict[str, str]:
        return {name: value_of("--platform", one) for name, one in self.build(code=code).items()}


def value_of(option: str, words: list[str]) -> str:
    return next((word.partition("=")[2] for word in words if word.startswith(f"{option}=")), "")


@pytest.fixture
def capsys(capfd: pytest.CaptureFixture[str]) -> pytest.CaptureFixture[str]:
    """Give `cli` streams with file descriptors, which a build passes on to Docker's client."""
    return capfd


@pytest.fixture
def docker(cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Docker:
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("STACK_BUILD_HOST", cli.host)
    monkeypatch.delenv("DOCKER_DEFAULT_PLATFORM", raising=False)
    answer = cli.engine.answer

    def with_architecture(method: str, path: str, *rest: Any) -> Any:
        found = answer(method, path, *rest)
        return {**found, "Architecture": "x86_64"} if path.endswith("/info") else found

    monkeypatch.setattr(cli.engine, "answer", with_architecture)
    Path("docker-compose.yml").write_text(PROJECT)
    return Docker(cli, tmp_path)


@pytest.mark.parametrize(
    ("words", "images"),
    [
        ("", "shop-api shop-web"),
        ("web", "shop-web"),
        ("web tool", "shop-web shop-tool"),
        ("--with-dependencies web", "shop-api shop-web"),
        ("--with-dependencies db", "shop-api"),
        ("staging", "staging-api staging-web"),
    ],
)
def test_the_arguments_are_services_or_a_stack(docker: Docker, words: str, images: str) -> None:
    assert list(docker.build(*words.split())) == images.split()


def test_a_stack_that_exists_wins_over_a_service(cli: Cli, docker: Docker) -> None:
    Path("other.yml").write_text("services: {a: {image: i}}")
    cli(*DEPLOY, "-c", "other.yml", "web")
    assert list(docker.build("web")) == ["web-api", "web-web"]


def test_with_the_option_of_docker_stack_one_argument_is_a_stack(cli: Cli, docker: Docker) -> None:
    assert list(docker.build("-c", "docker-compose.yml", "web")) == ["web-api", "web-web"]
    assert "'stack -f FILE build web'" in cli.err
    cli("-f", "docker-compose.yml", "build", "--dry-run", "web")
    assert cli.out == "would build shop-web\n"


def test_nothing_is_built_for_a_dry_run_or_for_wrong_names(cli: Cli, docker: Docker) -> None:
    assert docker.build("--dry-run") == {}
    assert cli.out == "would build shop-api\nwould build shop-web\n"
    assert docker.build("db") == {}
    assert "service db has no `build:`" in cli.err
    assert docker.build("web", "wbe", code=2) == docker.build("one", "two", code=2) == {}


def test_build_arguments_replace_those_of_the_file(docker: Docker) -> None:
    Path(".env").write_text("B=of-env\n")
    words = docker.build("--build-arg=A=x=y", "--build-arg=B", "--build-arg=C", "web")["shop-web"]
    given = [word.removeprefix("--build-arg=") for word in words if "--build-arg" in word]
    assert given == ["A=x=y", "B=of-env", "C=of-file"]


@pytest.mark.parametrize(
    "option",
    [
        *("--no-cache", "--pull", "--quiet", "--ssh=default", "--ssh=git=/key", "--builder=far"),
        *("--provenance=mode=max", "--sbom=true", "--progress=plain"),
    ],
)
def test_an_option_of_compose_reaches_the_builder(docker: Docker, option: str) -> None:
    assert option in docker.build(option, "--force-rm", "web")["shop-web"]


def test_options_that_a_builder_lacks_are_not_dropped_silently(cli: Cli, docker: Docker) -> None:
    assert "--memory=1g" not in docker.build("-m", "1g", "web")["shop-web"]
    assert "--memory is not applied" in cli.err
    docker.install(has_buildx=False)
    assert "--memory=1g" in docker.build("-m", "1g", "web")["shop-web"]
    assert docker.build("--builder=far", code=2) == {}


@pytest.mark.parametrize("option", ["--build-arg==canary", "--ssh=git", "--memory=much"])
def test_an_invalid_option_is_named(cli: Cli, docker: Docker, option: str) -> None:
    assert docker.build(option, code=2) == {}
    assert option.partition("=")[0] in cli.err
    assert "canary" not in cli.err


def set_nodes(cli: Cli, *architectures: str) -> None:
    """Give the cluster nodes, each with its architecture in the label `kind` too."""
    cli.engine.nodes = [
        {
            "ID": name,
            "Spec": {"Role": "worker", "Availability": "active", "Labels": {"kind": name}},
            "Description": {"Hostname": name, "Platform": {"Architecture": name, "OS": "linux"}},
            "Status": {"State": "ready"},
        }
        for name in architectures
    ]


def write(web: str = "", more: str = "", *, build: str = "", line: str = "RUN make") -> None:
    dockerfile = f'dockerfile_inline: "FROM base\\n{line}"'
    text = f"services:\n  web: {{build: {{{dockerfile}, {build}}}, {web}}}\n{more}"
    Path("docker-compose.yml").write_text(text)


ON_ARM = "deploy: {placement: {constraints: [node.labels.kind == aarch64]}}"


@pytest.mark.parametrize(
    ("nodes", "web", "platforms"),
    [
        ("x86_64", "", ""),
        ("aarch64", "", ARM64),
        ("aarch64 x86_64", "", BOTH),
        ("aarch64 x86_64", ON_ARM, ARM64),
        ("aarch64 x86_64", f"platform: {AMD64}", AMD64),
        ("", "", ""),
    ],
)
def test_an_image_is_built_for_the_nodes_that_may_run_it(
    cli: Cli, docker: Docker, nodes: str, web: str, platforms: str
) -> None:
    docker.install(BOTH)
    cli.engine.has_containerd_store = True
    set_nodes(cli, *nodes.split())
    write(web)
    assert docker.platforms() == {"shop-web": platforms}
    assert "warning" not in cli.err


def test_drained_nodes_do_not_count_and_services_that_share_the_image_do(
    cli: Cli, docker: Docker
) -> None:
    docker.install(BOTH)
    cli.engine.has_containerd_store = True
    set_nodes(cli, "x86_64", "aarch64")
    write(ON_ARM, "  job: {image: shop-web}")
    assert docker.platforms() == {"shop-web": BOTH}
    cli.engine.nodes[0]["Spec"]["Availability"] = "drain"
    assert docker.platforms() == {"shop-web": ARM64}


def test_a_base_is_built_for_the_platform_of_the_image_on_top(cli: Cli, docker: Docker) -> None:
    docker.install(BOTH)
    set_nodes(cli, "x86_64", "aarch64")
    write(f"depends_on: [base], {ON_ARM}", "  base: {image: base, build: ., scale: 0}")
    assert docker.platforms() == {"base": ARM64, "shop-web": ARM64}


@pytest.mark.parametrize("command", [("build", "--push"), DEPLOY, (*DEPLOY, "--build")])
@pytest.mark.parametrize("lack", ["qemu-user-static", "plugin buildx"])
def test_a_builder_that_cannot_serve_the_nodes_builds_nothing(
    cli: Cli, docker: Docker, command: tuple[str, ...], lack: str
) -> None:
    docker.install(has_buildx="buildx" not in lack)
    cli.engine.pushers["sha256:1"] = "ann"  # so the server takes images
    set_nodes(cli, "aarch64")
    write(more="  other: {build: {dockerfile_inline: FROM scratch}, platform: linux/arm64}")
    cli(*command, code=1)
    said = f"yml:2: services.web.build: image shop-web cannot be built for {ARM64}, which its nodes"
    assert said in cli.err
    assert lack in cli.err
    assert docker.take_calls() == {}


def test_a_dockerfile_that_runs_nothing_needs_no_emulator(cli: Cli, docker: Docker) -> None:
    set_nodes(cli, "aarch64")
    write(line="COPY . /")
    assert docker.platforms() == {"shop-web": ARM64}


@pytest.mark.parametrize(("emulated", "lack"), [(AMD64, "emulator"), (BOTH, "containerd")])
def test_a_mixed_cluster_gets_what_the_builder_can_make_with_a_warning(
    cli: Cli, docker: Docker, emulated: str, lack: str
) -> None:
    docker.install(emulated)
    set_nodes(cli, "aarch64", "x86_64")
    write()
    assert docker.platforms() == {"shop-web": ""}
    assert f"only for {AMD64}, so nodes with {ARM64} cannot run it" in cli.err
    assert lack in cli.err
    assert f"set `platform: {AMD64}`" in cli.err
    write(f"platform: {AMD64}")
    assert docker.platforms() == {"shop-web": AMD64}
    assert "warning" not in cli.err


def test_of_several_named_platforms_an_older_store_gets_that_of_the_nodes(
    cli: Cli, docker: Docker
) -> None:
    docker.install(BOTH)
    set_nodes(cli, "aarch64")
    write(build=f"platforms: [{BOTH}]")
    assert docker.platforms() == {"shop-web": ARM64}
    cli.engine.has_containerd_store = True
    assert docker.platforms() == {"shop-web": BOTH}


def test_a_chosen_platform_that_no_node_has_is_built_with_a_warning(
    cli: Cli, docker: Docker, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_nodes(cli, "aarch64")
    write()
    monkeypatch.setenv("DOCKER_DEFAULT_PLATFORM", AMD64)
    assert docker.platforms() == {"shop-web": AMD64}
    assert f"none of its nodes can run: choose the platform {ARM64}" in cli.err


def test_without_a_cluster_the_builder_chooses(cli: Cli, docker: Docker, tmp_path: Path) -> None:
    cli.host = f"unix://{tmp_path}/none.sock"
    write()
    assert docker.platforms() == {"shop-web": ""}
    assert list(docker.build("web")) == ["shop-web"]
