"""Each command and option that the reference lists as working runs against a real manager.

`tests/architecture/test_working_options.py` reads the calls of `stack` and `stack.in_terminal` in
this file. So the command and its options are written out in each call.
"""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from stack.version import VERSION
from tests.e2e.compose.project_shell import ProjectShell, forks, stack
from tests.e2e.images.private_registry import image, image_of, push, registry
from tools.lab.cluster import LIMIT_S, MANAGER, Cluster, wait_for
from tools.lab.programs import tool
from tools.support.small_image import SMALL
from tools.workloads.registry import Registry

__all__ = ["forks", "registry", "stack"]

IMAGE = 'image: "stackyard/test:1", pull_policy: never'
LEAN = f"{IMAGE}, network_mode: host"
ON_MANAGER = "network_mode: host, deploy: {placement: {constraints: [node.role==manager]}}"
WAIT = "sleep 9999 & wait"
TIMESTAMP = r"\d{4}-\d\d-\d\dT[\d:.]+Z"
COLOR = "\x1b["
CAP_CHOWN = 1 << 0
CAP_NET_ADMIN = 1 << 12


def running(script: str) -> str:
    """Return the key with which a service runs a script, which ends when it is asked to stop."""
    return f"""command: [sh, -c, "trap 'exit 0' TERM; {script}"]"""


IDLE = running(WAIT)


def capabilities(status: str) -> int:
    """Return the effective capabilities in the text of /proc/self/status."""
    return int(status.partition("CapEff:")[2].split()[0], 16)


def test_the_options_before_the_command_choose_the_project(
    cluster: Cluster, stack: ProjectShell
) -> None:
    (stack.directory / "app").mkdir()
    (stack.directory / "app/web.env").write_text("PLACE=app")
    (stack.directory / "values").write_text("WORD=chosen")
    (stack.directory / "other.yml").write_text(f"""
services:
  web: {{{LEAN}, {IDLE}, profiles: [extra], env_file: web.env, environment: [WORD]}}
""")
    stack(
        "-f other.yml -p other --project-directory app --env-file values --profile extra"
        " up -d --stable 0"
    )
    assert stack("exec other_web sh -c 'echo $PLACE $WORD'") == "app chosen\n"

    stack.write(f"services: {{web: {{{LEAN}, command: [echo, $UNSET]}}}}")  # it causes a warning
    assert "shop_web" in stack("--dry-run --ansi always up -d")
    assert COLOR in stack.err
    assert "shop_web" in stack("--ansi always up --dry-run --no-color")
    assert COLOR not in stack.err
    assert cluster.service_names() == {"other_web"}

    assert stack("ls --all --quiet --filter name=^oth") == "other\n"
    assert stack("ls --quiet --filter name=shop") == ""
    wait_for("a sample with the new task", lambda: "other_web" in stack("top"))
    assert stack("version --short").startswith(VERSION)
    assert json.loads(stack("version -f json"))


def test_config_prints_the_chosen_part_of_the_project(stack: ProjectShell) -> None:
    (stack.directory / "web.env").write_text("PLACE=from-the-file")
    stack.write("""
services:
  web:
    image: web:${TAG:-1}
    env_file: web.env
    volumes: ["data:/data"]
    networks: [back]
    models: [chat]
  tool: {image: tool, profiles: [tools]}
volumes: {data: }
networks: {back: }
models: {chat: {model: ai/chat}}
""")
    assert stack("config --quiet") == ""
    assert stack("config --services") == "web\n"
    assert stack("config --images") == "web:1\n"
    assert stack("config --volumes") == "data\n"
    assert stack("config --networks") == "back\n"
    assert stack("config --profiles") == "tools\n"
    assert stack("config --models") == "chat\n"
    assert stack("config --hash web") == stack("config --hash web", TAG="1")
    assert stack("config --hash web") != stack("config --hash web", TAG="2")
    assert "${TAG:-1}" in stack("config --no-interpolate")
    assert "from-the-file" not in stack("config --no-env-resolution")
    assert stack("config --format json --output out.json") == ""
    written = json.loads((stack.directory / "out.json").read_text())
    assert written["services"]["web"]["environment"] == {"PLACE": "from-the-file"}


def test_up_recreates_only_the_containers_that_its_options_name(
    cluster: Cluster, stack: ProjectShell
) -> None:
    stack.write(f"""
services:
  web: {{{LEAN}, {IDLE}, depends_on: [db], environment: [VERSION], volumes: [/cache]}}
  db: {{{LEAN}, {IDLE}}}
""")
    known: set[str] = set()

    def with_new_containers() -> set[str]:
        new = [container for container in cluster.containers() if container.id not in known]
        known.update(container.id for container in new)
        return {container.service for container in new}

    stack("up --wait --stable 0 --no-deps --quiet-pull --yes web")
    assert with_new_containers() == {"shop_web"}
    stack("up -d --stable 0")
    assert "shop_db" in with_new_containers()
    stack("exec web touch /cache/kept")

    stack("up -d --stable 0 --force-recreate web")
    assert with_new_containers() == {"shop_web"}
    stack("up -d --stable 0 --always-recreate-deps web")
    assert with_new_containers() == {"shop_db"}
    stack("up -d --stable 0 --force-recreate --atomic")
    assert with_new_containers() == {"shop_web", "shop_db"}
    with cluster.unchanged("shop_web", "shop_db"):
        stack("up -d --stable 0")
        stack("up -d --stable 0 --no-recreate", VERSION="2")
        assert "shop_db" in stack("up --dry-run --force-recreate")

    assert stack("exec web ls /cache") == "kept\n"
    stack("up -d --stable 0 --force-recreate --renew-anon-volumes web")
    assert stack("exec web ls /cache") == ""


def test_up_follows_the_chosen_logs_until_the_chosen_exit(
    cluster: Cluster, stack: ProjectShell
) -> None:
    stack.write(f"""
services:
  db: {{{LEAN}, {running(f"echo from db; {WAIT}")}}}
  tests: {{{LEAN}, {running("echo from tests; exit 7")}, depends_on: [db], restart: "no"}}
  lint: {{{LEAN}, {running("echo from lint")}, restart: "no"}}
  late: {{{LEAN}, {running("sleep 2; echo from late; exit 9")}, restart: "no"}}
""")
    shown = stack(
        "up --exit-code-from tests --attach-dependencies --no-attach tests --no-log-prefix"
        " --timestamps tests",
        code=7,
    )
    assert re.search(f"^{TIMESTAMP} from db$", shown, re.MULTILINE)
    assert "from tests" not in shown
    assert "from lint" in stack("up --abort-on-container-exit --force-recreate db lint")
    assert not cluster.containers()
    shown = stack("up --abort-on-container-failure --attach late lint late", code=9)
    assert "from late" in shown
    assert "from lint" not in shown


def test_waiting_ends_with_a_service_or_with_its_time_limit(stack: ProjectShell) -> None:
    stack.write(f"""
services:
  sick: {{{LEAN}, {IDLE}, healthcheck: {{test: "false", start_period: 1h}}}}
  job: {{{LEAN}, {running("exit 6")}, restart: "no"}}
""")
    stack("deploy --detach")
    stack("wait job", code=6)
    stack("up --wait --wait-timeout 1 --stable 0 sick", code=5)
    assert " 1 s" in stack.err
    stack("start --wait-timeout 1 --stable 0 sick", code=5)
    assert " 1 s" in stack.err


def test_services_are_stopped_listed_and_removed(
    cluster: Cluster, stack: ProjectShell, request: pytest.FixtureRequest
) -> None:
    """Without -t, each command that stops `deaf` would wait for an hour."""
    request.addfinalizer(lambda: stack("down -t 0"))  # after a failure, so would the next test
    deaf = 'command: [sleep, "9999"], stop_grace_period: 1h, volumes: ["data:/data"]'
    file = f"volumes: {{data: }}\nservices:\n  deaf: {{{LEAN}, {deaf}}}\n"
    cache = f"  cache: {{{LEAN}, {running(f'touch /cache/a; {WAIT}')}, volumes: [/cache]}}\n"
    old = f"  old: {{{LEAN}, {IDLE}}}\n"

    def volumes() -> set[str]:
        return {volume["Name"] for volume in cluster.api("GET", "/stackyard/volumes")["Volumes"]}

    stack.write(file + cache + old)
    stack("up -d --stable 0")
    stack.write(file + cache)
    assert stack("ps --services --orphans").split() == ["cache", "deaf", "old"]
    [first] = cluster.containers("shop_deaf")
    with stack.in_terminal("ps --no-trunc deaf", COLUMNS="30") as terminal:
        terminal.wait_for("stackyard/test:1", limit_s=LIMIT_S)

    stack("up -d --stable 0 -t 0 --force-recreate --remove-orphans deaf")
    assert cluster.service_names() == {"shop_cache", "shop_deaf"}
    [second] = cluster.containers("shop_deaf")
    stack("restart --stable 0 -t 0 --no-deps deaf")
    [third] = cluster.containers("shop_deaf")
    assert len({first.id, second.id, third.id}) == 3

    stack("stop -t 0 deaf")
    assert stack("ps --services") == "cache\n"
    assert stack("ps --services --all").split() == ["cache", "deaf"]
    assert stack("ps --services --status exited") == "deaf\n"
    assert stack("ps --services --filter status=exited") == "deaf\n"
    stack("start --wait --stable 0")
    assert cluster.containers("shop_deaf")

    wait_for("both volumes to be listed", lambda: len(volumes()) == 2)
    stack("rm --force --stop --volumes --yes cache")
    assert cluster.service_names() == {"shop_deaf"}
    wait_for("the anonymous volume to go", lambda: volumes() == {"shop_data"})
    stack.write(file.replace("deaf:", "renamed:"))
    stack("down -t 0 --remove-orphans --volumes --yes")
    assert not cluster.service_names()
    wait_for("the named volume to go", lambda: not volumes())


def test_exec_cp_and_logs_reach_the_chosen_replica(stack: ProjectShell) -> None:
    slot = 'hostname: "slot{{.Task.Slot}}"'
    greeting = running(f"echo first; hostname; {WAIT}")
    stack.write(f"services: {{greeter: {{{IMAGE}, {slot}, {greeting}}}}}")
    stack("up -d --stable 0 --scale greeter=2")
    assert "scaled to 2" in stack("scale --no-deps greeter=2")

    shown = stack(
        "exec --index 2 --env A=b --user 12 --workdir /tmp --no-TTY greeter"
        " sh -c 'hostname; echo $A; id -u; pwd'"
    )
    assert shown.split() == ["slot2", "b", "12", "/tmp"]
    with stack.in_terminal("exec --no-tty greeter sh -c 'test -t 1 || exit 8'") as terminal:
        assert terminal.exit_code(limit_s=LIMIT_S) == 8
    assert not capabilities(stack("exec greeter cat /proc/self/status")) & CAP_NET_ADMIN
    shown = stack("exec --privileged greeter cat /proc/self/status", code=None)
    # Engine 20.10 asks for all capabilities, and so fails on a machine that withholds one.
    assert "unable to apply caps" in shown or capabilities(shown) & CAP_NET_ADMIN

    owned = stack.directory / "owned"
    owned.write_text("content")
    shutil.chown(owned, 12, 34)
    (stack.directory / "link").symlink_to("owned")
    stack("cp --index 2 --archive --follow-link link greeter:/copy")
    shown = stack("exec --index 2 greeter sh -c 'stat -c %u:%g /copy; cat /copy'")
    assert shown == "12:34\ncontent"

    shown = stack("logs --index 2 --tail 1 --timestamps --no-log-prefix --no-color greeter")
    assert re.fullmatch(f"{TIMESTAMP} slot2\n", shown)
    stack("--ansi always logs --no-color unknown", code=1)  # only messages have colours
    assert stack.err.startswith("error:")
    now_s = stack("exec greeter python3 -c 'import time; print(time.time())'").strip()
    with stack.in_terminal("logs --follow greeter") as terminal:
        terminal.wait_for("slot1", limit_s=LIMIT_S)
        stack("exec --detach greeter sh -c 'echo later >/proc/1/fd/1; sleep 9999'")
        terminal.wait_for("later", limit_s=LIMIT_S)
    assert stack(f"logs --no-log-prefix --since {now_s} greeter") == "later\n"
    assert stack(f"logs --no-log-prefix --index 1 --until {now_s} greeter") == "first\nslot1\n"


def test_attach_passes_on_keys_and_signals(cluster: Cluster, stack: ProjectShell) -> None:
    ticks = "while sleep 0.2; do echo tick; done &"
    reader = running(f"trap 'exit 4' INT; {ticks} read line; exit 3")
    stack.write(f"""
services:
  reader: {{{LEAN}, {reader}, stdin_open: true, restart: "no", scale: 2}}
  console: {{{LEAN}, {running(f"{ticks} wait")}, stdin_open: true, tty: true}}
""")
    stack("up -d --stable 0")
    with stack.in_terminal("attach --detach-keys ctrl-x console") as terminal:
        terminal.wait_for("tick", limit_s=LIMIT_S)
        terminal.type("\x18")
        assert terminal.exit_code(limit_s=LIMIT_S) == 0
    assert cluster.containers("shop_console")

    with stack.in_terminal("attach --index 2 --no-stdin --sig-proxy reader") as terminal:
        terminal.type("a line that would end the reader\n")
        for _ in range(3):
            terminal.wait_for("tick", limit_s=LIMIT_S)
        terminal.type("\x03")
        assert terminal.exit_code(limit_s=LIMIT_S) == 4
    cluster.wait_running("shop_reader", 1)
    assert [task.slot for task in cluster.running_tasks("shop_reader")] == [1]


def test_run_gives_its_container_the_settings_of_its_options(
    cluster: Cluster, stack: ProjectShell
) -> None:
    stack.write(f"""
services:
  web: {{{IMAGE}, ports: ["8480:80"], depends_on: [db], stop_grace_period: 0s}}
  db: {{{LEAN}, {IDLE}}}
""")
    (stack.directory / "values").write_text("B=file")
    (stack.directory / "site").mkdir()
    (stack.directory / "site/index.html").write_text("page")
    with stack.in_terminal(
        "run --rm --interactive --no-tty --no-deps --quiet-pull --user 12 --env A=option"
        " --env-from-file values --entrypoint sh web"
        " -c 'read line; test -t 1 || echo $line $A $B $(id -u)'"
    ) as terminal:
        terminal.type("typed\n")
        terminal.wait_for("typed option file 12", limit_s=LIMIT_S)
        assert terminal.exit_code(limit_s=LIMIT_S) == 0
    assert not cluster.service_names()
    wait_for("the container to go", lambda: not cluster.containers(all_states=True))

    stack(
        "run --detach --no-TTY --no-deps --name debug --label team=blue --publish 8481:80"
        " --cap-add NET_ADMIN --cap-drop CHOWN --volume ./site:/site:ro --workdir /site"
        " web python3 -m http.server 80"
    )
    [debug] = cluster.containers()
    assert cluster.inspect(debug)["Config"]["Labels"]["team"] == "blue"
    granted = capabilities(stack("exec debug cat /proc/1/status"))
    assert granted & (CAP_NET_ADMIN | CAP_CHOWN) == CAP_NET_ADMIN
    assert wait_for("the option's port", lambda: cluster.http(debug.host, 8481)) == "page"

    stack("run --detach --no-deps --service-ports web python3 -m http.server 80")
    [deputy] = set(cluster.containers()) - {debug}
    wait_for("the service's port", lambda: cluster.http(deputy.host, 8480))
    stack("down")


def test_up_ships_a_new_latest_only_after_a_pull(
    cluster: Cluster, registry: Registry, stack: ProjectShell
) -> None:
    settings = f"pull_policy: missing, {ON_MANAGER}"
    stack.write(f"""
services:
  web: {{image: "{image(registry, "latest")}", {settings}, depends_on: [db]}}
  db: {{image: "{image(registry, "16")}", {settings}}}
  app: {{build: ., profiles: [other]}}
  lost: {{image: "{image(registry, "lost")}", profiles: [other]}}
""")
    login = "--with-registry-auth"

    def release(version: int, *tags: str) -> None:
        for tag in tags:
            push(cluster, registry, tag, f"ENV VERSION={version}")

    def versions() -> list[int]:
        return [int(stack(f"exec {name} sh -c 'echo $VERSION'")) for name in ("web", "db")]

    release(1, "latest", "16")
    stack(f"up -d --stable 0 {login}")
    release(2, "latest", "16")
    stack(f"pull --policy missing --quiet {login}")
    assert stack.err == ""
    stack(f"up -d --stable 0 {login}")
    assert versions() == [1, 1]

    stack(f"pull --include-deps {login} web")
    listed = stack.err
    stack(f"up -d --stable 0 {login}")
    assert versions() == [2, 1]
    assert f"shop_web: {image_of(cluster, 'shop_web')}" in listed
    assert "shop_db: " in listed

    release(3, "latest")
    stack(f"up -d --stable 0 {login}")
    assert versions() == [2, 1]
    assert stack(f"run --pull always {login} web sh -c 'echo $VERSION'") == "3\n"
    stack(f"up -d --stable 0 --pull always {login} db")
    assert versions() == [2, 2]
    stack(f"deploy --stable 0 --resolve-image always {login}")
    assert versions() == [3, 2]

    token = stack("token create --stack shop --allow host-namespaces puller").strip()
    release(4, "latest")
    stack(f"pull {login}", STACK_TOKEN=token)
    stack(f"up -d --stable 0 --force-recreate {login} web", STACK_TOKEN=token)
    assert versions() == [4, 2]
    stack("token rm puller")

    stack(f"pull {login} lost", code=1)
    stack(f"pull --ignore-pull-failures {login} lost")
    assert image(registry, "lost") in stack.err
    stack("pull --ignore-buildable app")


@pytest.fixture
def with_buildx(cluster: Cluster, registry: Registry, tmp_path: Path) -> str:
    """Return a directory for Docker's client, with the plugin buildx and the registry's login."""
    directory = tmp_path / "docker"
    directory.mkdir()
    (directory / "cli-plugins").symlink_to(tool("buildx") / "cli-plugins")
    shutil.copy(Path(cluster.docker_config, "config.json"), directory)
    return str(directory)


def test_images_are_built_as_the_options_say(
    cluster: Cluster, registry: Registry, stack: ProjectShell
) -> None:
    """`stack build` uses the legacy builder here, as BuildKit does not limit the memory."""
    base = image(registry, "base")
    limit = "cat /sys/fs/cgroup/memory.max || cat /sys/fs/cgroup/memory/memory.limit_in_bytes"
    (stack.directory / "Dockerfile").write_text(
        f"FROM {base}\nARG WORD\nRUN echo $WORD $BASE $({limit}) >/built\n"
    )
    stack.write(f"""
services:
  app: {{build: {{context: ., args: [WORD], network: none}}, depends_on: [side], {ON_MANAGER}}}
  side: {{build: ., {ON_MANAGER}}}
""")
    push(cluster, registry, "base", "ENV BASE=new")
    cluster.docker("tag", SMALL, base)

    def image_id() -> str:
        return str(cluster.lab.engine(MANAGER, "GET", "/images/shop-app/json")["Id"])

    assert "shop-side" not in stack("build --dry-run app")
    assert "shop-side" in stack("build --dry-run --with-dependencies app")
    stack("up -d --no-build side", code=1)
    assert "is not in the cluster" in stack.err

    with_log = {"DOCKER_BUILDKIT": "0", "BUILDKIT_PROGRESS": "plain"}
    stack("build --build-arg WORD=one app", **with_log)
    assert "ARG WORD" in stack.err
    cached = image_id()
    stack("build --no-cache --quiet --build-arg WORD=one app", **with_log)
    assert "ARG WORD" not in stack.err
    assert image_id() != cached
    stack("build --pull --memory 64m --build-arg WORD=two app", DOCKER_BUILDKIT="0")
    assert stack("run --no-deps app cat /built").split() == ["two", "new", str(64 << 20)]

    assert stack("run --build --no-deps app cat /built", WORD="three").startswith("three")
    stack("up -d --stable 0 --build --no-deps app", WORD="four")
    assert stack("exec app cat /built").startswith("four")
    assert "shop-app" in stack("image ls")
    stack("down --rmi local")
    assert "shop-app" not in stack("image ls")


def test_buildkit_gets_the_builder_the_key_and_the_attestations(
    cluster: Cluster, registry: Registry, stack: ProjectShell, with_buildx: str
) -> None:
    """The usual scanner for --sbom is on Docker Hub, so an image here writes an empty list."""
    if "containerd" not in str(cluster.lab.engine(MANAGER, "GET", "/info")["DriverStatus"]):
        pytest.skip("only the containerd image store keeps attestations")
    statement = {
        "_type": "https://in-toto.io/Statement/v0.1",
        "predicateType": "https://spdx.dev/Document",
        "predicate": {"spdxVersion": "SPDX-2.3", "SPDXID": "SPDXRef-DOCUMENT", "name": "scanned"},
    }
    scan = f"echo '{json.dumps(statement)}' >$BUILDKIT_SCAN_DESTINATION/sbom.spdx.json"
    push(cluster, registry, "scanner", f"CMD {json.dumps(['/bin/sh', '-c', scan])}")
    key = stack.directory / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    (stack.directory / "Dockerfile").write_text(
        f"FROM {SMALL}\nRUN --mount=type=ssh,id=git,required echo $SSH_AUTH_SOCK >/agent\n"
    )
    stack.write(f"services: {{attested: {{build: ., {ON_MANAGER}}}}}")

    stack("build --builder unknown", code=1, DOCKER_CONFIG=with_buildx)
    assert 'no builder "unknown"' in stack.err
    stack(
        "build --builder default --ssh git=key --provenance mode=max"
        f" --sbom generator={image(registry, 'scanner')}",
        DOCKER_CONFIG=with_buildx,
    )
    archive = stack.directory / "image.tar"
    cluster.docker("save", "--output", str(archive), "shop-attested")
    assert b"https://slsa.dev/provenance" in archive.read_bytes()
    assert b"https://spdx.dev/Document" in archive.read_bytes()
    assert "ssh_agent" in stack("run attested cat /agent")
    stack("down --rmi local")
