"""Previews beside production, on three managers with the reverse proxy."""

import hashlib
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import yaml

from stack.engine_api.proxy import STACK as PROXY
from tests.support.github_action import Job, run_action
from tools.lab.cluster import HOSTS, MANAGER, Cluster, wait_for
from tools.lab.host import ROOT, environment
from tools.soak.logs import kept_directory
from tools.support.small_image import SMALL, import_small
from tools.workloads.proxy_lab import IMAGE as CADDY
from tools.workloads.proxy_lab import import_caddy

RUNNER = 2  # the host that builds and deploys for a pipeline


class Site:
    """The cluster, and the ways in which users and pipelines reach it."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def typed(self, directory: Path, command: str, *, host: int = MANAGER, code: int = 0) -> str:
        """Type a command on a host as its administrator, and return all that it prints."""
        variables = {
            **environment(),
            "PATH": f"{ROOT}/.venv/bin:{environment()['PATH']}",
            "DOCKER_HOST": f"unix://{self.cluster.lab.host(host).stackd_socket}",
            "STACK_BUILD_HOST": "unix:///var/run/docker.sock",
            "DOCKER_CONFIG": self.cluster.docker_config,
        }
        script = f"cd {shlex.quote(str(directory))} && {command}"
        done = subprocess.run(
            self.cluster.lab.argv_in(host, "sh", "-c", script), env=variables, text=True,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=300, check=False,
        )  # fmt: skip
        assert done.returncode == code, f"{command}\n{done.stdout}"
        return done.stdout

    def get(self, url: str) -> str:
        """Return what the reverse proxy answers for a URL; "" unless that is a success."""
        through = f"::{self.cluster.address(MANAGER)}:"
        curl = ("curl", "-skfL", "-m", "10", "--connect-to", through, url)
        return self.cluster.lab.enter(MANAGER, *curl, check=False).stdout

    def previews(self) -> list[str]:
        """Return the names of the previews, with those that are being removed."""
        return [one["Name"] for one in self.cluster.api("GET", "/stacks") if "Preview" in one]

    def remove_previews(self) -> None:
        for name in self.previews():
            self.cluster.api("DELETE", f"/stacks/{name}/preview")
        wait_for("the previews to go", lambda: not self.previews())


@pytest.fixture(scope="module")
def site(hosts: Cluster) -> Iterator[Site]:
    """Three managers with the image `SMALL`, and a proxy on h1 that signs its own certificates.

    A test leaves all hosts running, and removes its ordinary stacks and tokens.
    """
    hosts.restore()
    import_small(hosts.lab, *HOSTS)
    import_caddy(hosts.lab)
    hosts.stack("node", "promote", "h2", "h3")
    for host in HOSTS:
        wait_for(f"h{host} to manage", lambda host=host: hosts.api("GET", "/nodes", host=host))  # type: ignore[misc]
    image = ("--image", CADDY, "--resolve-image", "never")
    hosts.stack("proxy", "up", "--ca", "local", "--constraint", "node.hostname==h1", *image)
    made = Site(hosts)
    try:
        yield made
        made.remove_previews()
        hosts.stack("rm", PROXY)
    finally:
        for host in HOSTS:
            hosts.lab.poweron(host)
            hosts.lab.start_stackd(host)
        for host in (2, 3):
            demotion = ("node", "demote", f"h{host}")
            wait_for(
                "a demotion", lambda words=demotion: not hosts.stack(*words, code=None).returncode
            )  # type: ignore[misc]
            wait_for("a worker", lambda host=host: not hosts.swarm_state(host)["ControlAvailable"])  # type: ignore[misc]


# The server shows its code, the rows of its volume and the files of ./data below /www.
PROJECT = """
name: store
services:
  web:
    build: .
    image: store-app:1
    command: [busybox, httpd, -f, -p, "8000", -h, /www]
    stop_signal: SIGKILL
    ports: ["8085:8000"]
    volumes: ["rows:/www/rows", "./data:/www/data"]
    x-stack:
      http: [store.example.com, {name: www.store.example.com, redirect: store.example.com}]
  mailer:
    image: store-app:1
    command: [cat, /www/code]
    x-stack: {schedule: "0 0 29 2 *"}
volumes:
  rows: {name: store-rows}
"""
DOCKERFILE = f"FROM {SMALL}\nCOPY code /www/code\n"


def checkout(directory: Path, code: str) -> Path:
    """Make a checkout of the project with this code, and a committed file in ./data."""
    (directory / "data").mkdir(parents=True)
    (directory / "data/seed").write_text("committed")
    (directory / "compose.yaml").write_text(PROJECT)
    (directory / "Dockerfile").write_text(DOCKERFILE)
    (directory / "code").write_text(code)
    for words in (["init", "-q"], ["add", "."]):
        subprocess.run(["git", "-C", directory, *words], check=True, capture_output=True)
    return directory


def named_block(name: str) -> str:
    """Return the block of docs/reference/ci.md that has this name in a comment above it."""
    text = (ROOT / "docs/reference/ci.md").read_text()
    [block] = re.findall(rf"^<!-- {name} -->\n```\w+\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    return str(block).replace("shop", "store")


def pull_request(site: Site, directory: Path, token: str, number: int, action: str) -> Job:
    """Run the manual's workflow for an event of a pull request, with the client of this clone."""
    copy = directory.parent / "action"
    if not copy.exists():
        shutil.copytree(ROOT / "packaging/ci", copy / "packaging/ci")
        (copy / ".client").mkdir()
        (copy / ".client/stackyard").symlink_to(ROOT / ".venv/bin/stack")
    expressions = {
        "secrets.PREVIEW_TOKEN": token,
        "github.event.number": str(number),
        "github.event.action == 'closed'": str(action == "closed").lower(),
    }
    steps = yaml.safe_load(named_block("previews"))["jobs"]["preview"]["steps"]
    inputs = {}
    for name, value in steps[1]["with"].items():
        text = str(value).lower() if isinstance(value, bool) else value
        inputs[name] = re.sub(r"\$\{\{ (.*?) }}", lambda found: expressions[found[1]], text)
    done = run_action(copy, directory, inputs, site.cluster.lab.argv_in(RUNNER, "env"))
    assert done.code == 0, done.log
    return done


def write_rows(cluster: Cluster, stack: str) -> None:
    [container] = cluster.wait_running(f"{stack}_web", 1)
    cluster.enter(container, "sh", "-c", f"echo -n {stack} >>/www/rows/all")
    cluster.enter(container, "sh", "-c", f"echo -n {stack} >>/www/data/all")


def served(site: Site, domain: str) -> list[str]:
    wait_for(domain, lambda: site.get(f"https://{domain}/code"))
    return [site.get(f"https://{domain}/{path}") for path in ("code", "rows/all", "data/all")]


def test_one_file_runs_as_production_and_as_two_previews(site: Site, tmp_path: Path) -> None:
    cluster = site.cluster
    production = checkout(tmp_path / "production", "main")
    (production / "data/all").write_text("old ")  # as if Compose had run here
    assert "taken over in place" in site.typed(production, "stack deploy --build --stable 0")
    write_rows(cluster, "store")
    as_before = ["main", "store", "old store"]
    assert served(site, "store.example.com") == as_before
    containers = cluster.container_ids("store_web")
    image = cluster.lab.engine(MANAGER, "GET", "/images/store-app:1/json")["Id"]
    [token] = re.findall(r"stk_\S+", site.typed(production, named_block("previews_token")))
    try:
        name = "store-pr-1"
        branch = checkout(tmp_path / "branch", "code 1")
        job = pull_request(site, branch, token, 1, "opened")
        assert f"url=https://{name}.previews.example.net\n" in job.outputs
        assert name in job.summary
        write_rows(cluster, name)
        assert served(site, f"{name}.previews.example.net") == ["code 1", name, name]
        assert cluster.tasks(f"{name}_mailer") == []
        assert site.get(f"https://www-{name}.previews.example.net/code") == "code 1"

        # An administrator, in the directory whose ./data production has taken over.
        (production / "code").write_text("draft")
        site.typed(production, "stack deploy --preview --build --stable 0 draft")
        (production / "code").write_text("main")
        assert served(site, "draft.store.example.com") == ["draft", "", ""]
        assert site.get("https://draft.store.example.com/data/seed") == "committed"
        write_rows(cluster, "draft")

        pull_request(site, branch, token, 1, "closed")
        assert name not in site.previews()
        site.remove_previews()

        assert served(site, "store.example.com") == as_before
        assert (production / "data/all").read_text() == "old store"
        assert cluster.container_ids("store_web") == containers
        assert cluster.lab.engine(MANAGER, "GET", "/images/store-app:1/json")["Id"] == image
        assert "stack store: no changes" in site.typed(production, "stack diff")
    finally:
        cluster.stack("token", "rm", "previews")
        site.typed(production, "stack down --volumes --yes")


def test_a_preview_keeps_its_data_through_a_build_that_outlasts_its_lifetime(
    site: Site, tmp_path: Path
) -> None:
    project = checkout(tmp_path, "first")
    service = {
        "build": {"context": ".", "network": "none"},
        "command": ["busybox", "sleep", "600"],
        "stop_signal": "SIGKILL",
        "volumes": ["/www/rows", "/www/data"],
    }
    (project / "compose.yaml").write_text(yaml.safe_dump({"services": {"web": service}}))
    deploy = "stack deploy --preview --build --stable 0 slow"
    site.typed(project, deploy)
    write_rows(site.cluster, "slow")
    (project / "Dockerfile").write_text(f"{DOCKERFILE}RUN busybox sleep 10\n")
    site.typed(project, f"{deploy} --expires 6s")
    site.cluster.api("POST", "/stacks/slow/preview", {"Lifetime": 600 * 10**9, "MustExist": True})
    assert rows_of(site.cluster, "slow") == {"rows": "slow", "data": "slow"}
    site.remove_previews()


# Each directory below /www is another kind of volume.
WITH_DATA = f"""
services:
  web:
    image: {SMALL}
    command: [busybox, httpd, -f, -p, "8000", -h, /www]
    stop_signal: SIGKILL
    volumes:
      - named:/www/named
      - fixed:/www/fixed
      - dumped:/www/dumped
      - cache:/www/cache
      - /www/anonymous
      - ./data:/www/data
  job:
    image: {SMALL}
    command: [sh, -c, "cat /files/all >/files/seen || true"]
    volumes: ["files:/files"]
    deploy: {{mode: replicated-job}}
x-stack: {{volumes: {{backups: 1, verify: false}}}}
volumes:
  named: {{}}
  fixed: {{name: the-rows}}
  files: {{}}
  cache: {{x-stack: {{backups: 0}}}}
  dumped:
    x-stack:
      dump: [cat, /www/dumped/all]
      restore: [sh, -c, "cat >/www/dumped/all"]
"""
COPIED = ("named", "fixed", "dumped", "anonymous", "data")


def rows_of(cluster: Cluster, stack: str) -> dict[str, str]:
    [container] = cluster.wait_running(f"{stack}_web", 1)
    script = "cd /www; grep . */all"
    lines = cluster.enter(container, "sh", "-c", script).stdout.split()
    return dict(line.split("/all:") for line in lines)


def add_rows(cluster: Cluster, stack: str, text: str) -> None:
    [container] = cluster.wait_running(f"{stack}_web", 1)
    cluster.enter(container, "sh", "-c", f"for d in /www/*; do echo -n {text} >>$d/all; done")


def test_a_preview_begins_with_the_backups_of_staging(site: Site, tmp_path: Path) -> None:
    cluster = site.cluster
    project = checkout(tmp_path / "project", "")
    (project / "compose.yaml").write_text(WITH_DATA)
    deploy = "stack deploy --resolve-image never --stable 0"
    create = "stack token create data --previews --remote --stack 'shop*'"
    [token] = re.findall(r"stk_\S+", site.typed(project, f"{create} --allow data-from=shop"))
    preview = f"env -u DOCKER_HOST STACK_TOKEN={token} {deploy} --preview"
    try:
        site.typed(project, f"{deploy} shop", host=RUNNER)
        add_rows(cluster, "shop", "saved")
        site.typed(project, "stack -p shop run job sh -c 'echo -n saved >/files/all'")
        anonymous = "shop_web.1-www-anonymous"
        wait_for("a write", lambda: anonymous in cluster.stack("backup", "ls").stdout)
        for volume in ("shop_named", "shop_files"):
            site.typed(project, f"stack backup run {volume}")
        add_rows(cluster, "shop", "+later")
        containers = cluster.container_ids("shop_web")

        said = site.typed(project, f"{preview} --data-from other shop-pr-1", host=RUNNER, code=1)
        assert "--allow data-from=other" in said
        site.typed(project, f"{preview} --data-from shop shop-pr-1", host=RUNNER)
        assert rows_of(cluster, "shop-pr-1") == dict.fromkeys(COPIED, "saved")
        assert "shop-pr-1" not in cluster.stack("backup", "ls").stdout
        seen = "stack -p shop-pr-1 run job cat /files/seen"
        assert site.typed(project, seen).endswith("saved")

        add_rows(cluster, "shop-pr-1", "+own")
        site.remove_previews()
        for host in HOSTS:
            assert "shop-pr-1" not in str(cluster.lab.engine(host, "GET", "/volumes"))
        # A report that a node began during the removal can list a volume until its next one.
        wait_for("the reports", lambda: "shop-pr-1" not in cluster.stack("volume", "ls").stdout)
        assert set(rows_of(cluster, "shop").values()) == {"saved+later"}
        assert cluster.container_ids("shop_web") == containers
    finally:
        cluster.stack("token", "rm", "data")
        site.typed(project, "stack -p shop down --volumes --yes")


# A service on each host, with each kind of thing that a stack can leave behind.
EVERYTHING = """
name: all
x-part: &part
  image: all-app:1
  command: [sh, -c, "echo said; echo -n x >>/www/rows/all; echo x >/own/x; busybox httpd -f -p 80 -h /www"]
  stop_signal: SIGKILL
  secrets: [key]
  configs: [note]
services:
  one:
    <<: *part
    build: .
    volumes: ["one:/www/rows", /own, "./data:/www/data"]
    deploy: {placement: {constraints: [node.hostname==h1]}}
    x-stack: {http: {name: all.example.com, port: 80}}
  two:
    <<: *part
    volumes: ["two:/www/rows", /own]
    deploy: {placement: {constraints: [node.hostname==h2]}}
  three:
    <<: *part
    volumes: ["three:/www/rows", /own]
    deploy: {placement: {constraints: [node.hostname==h3]}}
volumes: {one: {}, two: {}, three: {}}
secrets: {key: {file: ./Dockerfile}}
configs: {note: {file: ./code}}
"""


def traces(cluster: Cluster, host: int, name: str) -> dict[str, list[object]]:
    """Return the things on a host that have a stack's name in them, by their kinds."""
    engine = partial(cluster.lab.engine, host, "GET")
    records = kept_directory(cluster, host).glob("*/*.json")
    found = {
        "containers": engine("/containers/json?all=1"),
        "volumes": engine("/volumes")["Volumes"] or (),
        "images": engine("/images/json"),
        "networks": engine("/networks"),
        "logs": [path.read_text() for path in records],
    }
    named = {kind: [one for one in listed if name in str(one)] for kind, listed in found.items()}
    return {kind: things for kind, things in named.items() if things}


def has_certificate(cluster: Cluster, domain: str) -> bool:
    """Whether the managers have the secret in which they store a domain's certificate."""
    digest = hashlib.sha256(f"certificates/local/{domain}".encode()).hexdigest()
    return f"{PROXY}.{digest[:20]}" in str(cluster.api("GET", "/secrets"))


def test_nothing_remains_of_previews_that_expire_while_their_leader_is_off(
    site: Site, tmp_path: Path
) -> None:
    cluster = site.cluster
    for name in ("stays", "gone-1"):
        (checkout(tmp_path / name, name) / "compose.yaml").write_text(EVERYTHING)
    deploy = "stack deploy --build --stable 0"
    site.typed(tmp_path / "stays", f"{deploy} stays")
    site.typed(tmp_path / "gone-1", f"{deploy} --preview gone-1")
    wait_for("a certificate", lambda: has_certificate(cluster, "gone-1.all.example.com"))
    for host in HOSTS:
        wait_for(
            "traces",
            lambda host=host: (
                {"containers", "volumes", "images"} <= traces(cluster, host, "gone-1").keys()
            ),
        )  # type: ignore[misc]
    cluster.api("POST", "/stacks/gone-1/preview", {"Lifetime": 20 * 10**9})
    expiring = {row["Name"] for row in cluster.rows("ls") if row["Expires"]}
    assert expiring == {"gone-1"}

    [off] = [one for one in HOSTS if cluster.node(one)["ManagerStatus"].get("Leader")]
    others = [host for host in HOSTS if host != off]
    cluster.lab.poweroff(off)
    cluster.asked = others[0]
    try:
        waiting = [f"removed except on h{off}"]
        wait_for(
            "the removal",
            lambda: [one["Health"] for one in cluster.rows("ls") if one["Expires"]] == waiting,
            limit_s=90,
            pause_s=2,
        )
        assert [traces(cluster, host, "gone-") for host in others] == [{}, {}]
    finally:
        cluster.asked = MANAGER
        cluster.lab.poweron(off)
    wait_for("the returned node to be clean", lambda: site.previews() == [], limit_s=90)
    wait_for("its report", lambda: "gone-" not in str(cluster.api("GET", "/stackyard/volumes")))

    for host in HOSTS:
        left = traces(cluster, host, "gone-")
        assert not left, str(left)
        assert "volumes" in traces(cluster, host, "stays")
        assert "images" in traces(cluster, host, "all-app")
        for path in (
            "/secrets",
            "/configs",
            "/networks",
            "/stackyard/volumes",
            "/stackyard/images",
        ):
            assert "gone-" not in str(cluster.api("GET", path, host=host))
    assert not has_certificate(cluster, "gone-1.all.example.com")
    assert has_certificate(cluster, "all.example.com")
    entries = cluster.api("GET", "/stackyard/audit")
    assert {one["Stack"] for one in entries if one["Action"] == "preview expire"} == expiring
    wait_for("production", lambda: site.get("https://all.example.com/code") == "stays")
    site.typed(tmp_path / "stays", "stack -p stays down --volumes --yes")
    wait_for("its logs to be kept", lambda: "logs" in traces(cluster, 2, "stays"), limit_s=30)
