"""The options of Docker Compose's everyday commands have Compose's meaning, on three hosts."""

import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import pytest

from tests.e2e.images.private_registry import image, image_of, push, registry
from tools.lab.cluster import COMMAND_LIMIT_S, HOSTS, MANAGER, Cluster, wait_for
from tools.lab.host import ROOT, environment
from tools.lab.programs import tool
from tools.workloads.registry import Registry

__all__ = ["registry"]

UP = "up -d --stable 0"
IDLE = """command: [sh, -c, "trap 'exit 0' TERM; sleep 9999 & wait"]"""
VERSION = "sh -c 'echo $VERSION'"
LEAN = 'image: "stackyard/test:1", network_mode: host'


class Shell:
    """Types the commands of one program in a project's directory."""

    def __init__(self, cluster: Cluster, directory: Path, *, is_compose: bool = False) -> None:
        host = cluster.lab.host(MANAGER)
        self.directory = directory
        self.program = ROOT / ".venv/bin/stack"
        socket = host.stackd_socket
        if is_compose:
            self.program = tool("compose") / "cli-plugins/docker-compose"
            socket = host.engine_socket
        self.env = {"DOCKER_HOST": f"unix://{socket}", "DOCKER_CONFIG": cluster.docker_config}
        self.err = ""

    def write(self, text: str) -> None:
        (self.directory / "compose.yml").write_text(f"name: shop\n{text}")

    def __call__(self, words: str, code: int = 0, **env: str) -> str:
        done = subprocess.run(
            [self.program, *shlex.split(words)],
            cwd=self.directory,
            env={**environment(), **self.env, **env},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_LIMIT_S,
            check=False,
        )
        self.err = done.stderr
        assert done.returncode == code, (self.program, words, done.stdout, done.stderr)
        return done.stdout.replace("\x1b[2K", "")  # Compose clears each line of a log


@pytest.fixture
def stack(cluster: Cluster, tmp_path: Path) -> Shell:
    return Shell(cluster, tmp_path)


@pytest.fixture(
    params=[
        pytest.param(
            "compose",
            marks=pytest.mark.variant(
                of="test_a_test_run_ends_with_the_exit_code_of_its_service[stack]"
            ),
        ),
        "stack",
    ]
)
def either(request: pytest.FixtureRequest, cluster: Cluster, tmp_path: Path) -> Iterator[Shell]:
    shell = Shell(cluster, tmp_path, is_compose=request.param == "compose")
    yield shell
    if request.param == "compose":
        shell("--profile * down -v -t 0 --remove-orphans")


SERVICES = f"""
services:
  web: {{{LEAN}, {IDLE}, depends_on: [db], environment: [VERSION]}}
  db: {{{LEAN}, {IDLE}}}
  tool: {{{LEAN}, {IDLE}, profiles: [tools]}}
"""


@pytest.mark.variant(of="test_services_are_stopped_listed_and_removed")
def test_services_are_chosen_scaled_listed_and_removed_as_by_compose(either: Shell) -> None:
    up = UP if either.program.name == "stack" else "up -d"
    either.write(f"{SERVICES}  old: {{{LEAN}, {IDLE}}}")
    either(f"--profile tools {up} --scale web=2 --wait --wait-timeout 60", VERSION="1")
    began = either("exec -T web date -u +%FT%TZ").strip()  # nodes keep the logs of earlier tests
    either("exec -T --index 2 web sh -c 'echo second >/proc/1/fd/1; echo 2 >/mark'")
    either("exec -T --index 1 web cat /mark", 1)
    either("exec -T --index 3 web true", 1)
    either("cp --index 2 web:/mark mark")
    assert (either.directory / "mark").read_text() == "2\n"
    assert either(f"logs --index 2 --no-log-prefix --no-color --since {began} web") == "second\n"
    assert either("logs --index 1 web") == ""
    assert either("logs --until 2001-01-01T19:00:00 web") == ""

    either.write(SERVICES)
    either(f"{up} --no-recreate --remove-orphans web", VERSION="2")
    assert either(f"exec -T web {VERSION}") == "1\n"
    either("exec -T --index 2 web true", 1)
    assert either("ps --services").split() == ["db", "tool", "web"]

    either("stop web")
    assert either("ps --services").split() == ["db", "tool"]
    assert either("ps --services --status exited").split() == ["web"]
    either("rm -f db")
    either("rm -f nothing", 1)
    assert either("ps -a --services").split() == ["db", "tool", "web"]
    either("rm -f")
    assert either("ps -a --services").split() == ["db", "tool"]
    either("down db")
    assert either("ps -a --services").split() == ["tool"]


def test_a_test_run_ends_with_the_exit_code_of_its_service(either: Shell) -> None:
    either.write(f"""
services:
  db: {{{LEAN}, command: [sh, -c, "trap 'exit 0' TERM; echo noise; sleep 9999 & wait"]}}
  tests: {{{LEAN}, command: [sh, -c, "echo tested; exit 7"], depends_on: [db]}}
""")
    shown = either("up --exit-code-from tests --no-attach db --no-log-prefix", 7)
    assert "tested" in shown.splitlines()
    assert "noise" not in shown
    assert either("ps --services").split() == []


@pytest.mark.variant(of="test_up_follows_the_chosen_logs_until_the_chosen_exit")
def test_a_service_that_the_abort_stops_gives_its_exit_code(stack: Shell) -> None:
    """Compose usually does the same, but on a busy machine it has ended with 0."""
    stack.write(f"""
services:
  db: {{{LEAN}, command: [sh, -c, "sleep 4; exit 7"], restart: "no"}}
  tests: {{{LEAN}, command: [sh, -c, "trap 'exit 143' TERM; sleep 9999 & wait"]}}
""")
    stack("up --menu=false --exit-code-from tests", 143)


@pytest.mark.variant(of="test_up_needs_only_the_external_objects_of_the_named_services")
def test_up_needs_only_the_external_objects_of_its_services_and_scale_scales(stack: Shell) -> None:
    stack.write(f"""
services:
  web: {{{LEAN}, {IDLE}, pull_policy: missing.}}
  mail: {{image: "stackyard/test:1", networks: [absent]}}
networks: {{absent: {{external: true}}}}
""")
    stack("up -d --strict --resolve-image never web")
    assert "write missing" in stack.err
    stack("scale --no-deps web=2")
    wait_for("two containers", lambda: len(stack("ps -q web").split()) == 2)
    stack("up -d mail", 1)


@pytest.mark.variant(of="test_a_test_run_ends_with_the_exit_code_of_its_service")
def test_a_dependency_without_a_check_that_exits_is_never_healthy(
    cluster: Cluster, stack: Shell
) -> None:
    stack.write(f"""
services:
  db: {{{LEAN}, command: [sh, -c, "sleep 0.5; exit 1"], restart: "no"}}
  web: {{{LEAN}, {IDLE}, depends_on: {{db: {{condition: service_healthy}}}}}}
""")
    stack("up -d", 1)
    assert not cluster.api("GET", "/tasks?filters=" + quote('{"service":["shop_web"]}'))


@pytest.mark.variant(of="test_services_are_stopped_listed_and_removed")
def test_t_replaces_the_grace_period_for_one_command(cluster: Cluster, stack: Shell) -> None:
    """`slow` needs two seconds and has none, and `deaf` would take an hour if it got its time."""
    slow = "trap 'sleep 2; echo clean >>/data/stops; exit 0' TERM; touch /data/stops; sleep 9999 & wait"
    stack.write(f"""
services:
  slow: {{{LEAN}, command: [sh, -c, "{slow}"], stop_grace_period: 0s, volumes: ["data:/data"]}}
  deaf: {{{LEAN}, command: [sleep, "9999"], stop_grace_period: 1h, environment: [VERSION]}}
volumes: {{data: }}
""")

    def clean_stops() -> int:
        return len(stack("exec -T slow cat /data/stops").split())

    stack(UP, VERSION="1")
    stack("restart -t 60 --stable 0 slow")
    assert clean_stops() == 1
    kept = cluster.container_ids("shop_slow")
    stack(f"{UP} -t 60 slow")
    assert cluster.container_ids("shop_slow") == kept
    stack("restart --stable 0 slow")
    assert clean_stops() == 1
    stack(f"{UP} -t 0 --timeout 60 deaf", VERSION="2")
    stack("stop --timeout 1 deaf", 5)
    stack("stop -t 0 --timeout 60 deaf")  # it is stopping already
    stack("down -t 60")
    stack(UP)
    assert clean_stops() == 2
    for removed in ("deaf", "deaf slow"):
        stack(f"down -t 0 {removed}")
        stack("rollback --stable 0 shop")
        assert cluster.service_names() == {"shop_deaf", "shop_slow"}
    stack("down -t 0")


@pytest.mark.variant(of="test_input_output_options_and_exit_code_are_passed_on")
def test_a_run_gets_a_name_and_ports(cluster: Cluster, stack: Shell) -> None:
    serve = "sh -c 'mkdir /www; cd /www; echo {} >index.html; exec python3 -m http.server 80'"
    stack.write(f"""
services:
  web: {{image: "stackyard/test:1", {IDLE}, ports: ["8480:80"], stop_grace_period: 0s}}
""")
    stack(f"run -d --service-ports web {serve.format('alone')}")
    [alone] = cluster.containers()
    wait_for("the port of a run without a service", lambda: cluster.http(alone.host, 8480))
    stack("down")
    stack(UP)
    stack("run --service-ports web true", 1)
    assert "port 8480 is in use by shop_web" in stack.err

    assert stack(f"run -d --name debug -p 8481:80 web {serve.format('own')}") == "debug\n"
    [host] = [one.host for one in cluster.containers() if "/debug" in str(cluster.inspect(one))]
    assert f"published as 8481 on node h{host}" in stack.err
    wait_for("the run's own port", lambda: cluster.http(host, 8481) == "own\n")
    assert stack("exec -T debug cat /www/index.html") == "own\n"
    stack("run --name debug web true", 1)
    assert "debug is in use" in stack.err

    stack("run -d -p 127.0.0.1:8482:80 web")
    assert "127.0.0.1:8482->80/tcp" in stack("ps")

    stack("stop web")
    stack(f"run -d --name deputy --service-ports web {serve.format('deputy')}")
    for one in HOSTS:
        wait_for("the service's port", lambda at=one: cluster.http(at, 8480) == "deputy\n")
    stack("start --stable 0")
    wait_for("the run to make way", lambda: "deputy" not in stack("ps --status running"))
    stack("down")
    wait_for("the runs to end", lambda: not cluster.containers())


def test_pull_chooses_the_image_and_rmi_removes_it(
    cluster: Cluster, registry: Registry, stack: Shell
) -> None:
    up = f"{UP} --with-registry-auth"
    (stack.directory / "Dockerfile").write_text("FROM stackyard/test:1\nCOPY version /\n")
    (stack.directory / "version").write_text("1")
    on_manager = "deploy: {placement: {constraints: [node.role==manager]}}"
    stack.write(f"""
services:
  web: {{image: "{image(registry, "new")}", network_mode: host, {IDLE}, {on_manager}}}
  app: {{build: ., network_mode: host, {IDLE}, {on_manager}}}
""")
    push(cluster, registry, "new", "ENV VERSION=1")
    stack(f"{up} --pull never web", 1)
    assert "--pull never" in stack.err
    stack(f"{up} --pull missing")
    push(cluster, registry, "new", "ENV VERSION=2")
    (stack.directory / "version").write_text("2")
    stack("build")
    stack(f"{up} --pull never")
    stack(f"{up} --pull missing")
    assert stack(f"exec -T web {VERSION}") == "1\n"
    assert stack("exec -T app cat /version") == "2"
    assert stack(f"run -T --pull always --with-registry-auth web {VERSION}") == "2\n"

    (stack.directory / "version").write_text("3")
    stack("down --rmi local")
    assert "shop-app" not in stack("image ls")
    assert registry.address in str(cluster.lab.engine(MANAGER, "GET", "/images/json"))
    stack(f"{up} --pull always")
    assert stack(f"exec -T web {VERSION}") == "2\n"
    assert stack("exec -T app cat /version") == "3"
    digest = image_of(cluster, "shop_web").partition("@")[2]
    assert digest in str(cluster.lab.engine(MANAGER, "GET", "/images/json"))
    stack("down --rmi all")
    left = str(cluster.lab.engine(MANAGER, "GET", "/images/json"))
    assert digest not in left
    assert "shop-app:latest" not in left
