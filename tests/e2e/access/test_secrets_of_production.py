"""Readers, previews and containers get no secret of a stack that runs on real engines."""

import json
import subprocess
from pathlib import Path

import pytest

from tests.support.planted_secrets import KINDS, MARKER, STACK, giveaways, plant, reading_requests
from tools.lab.cluster import MANAGER, Cluster, lean, wait_for
from tools.lab.host import ROOT, environment
from tools.workloads.deploying_machines import manager


def fetched(cluster: Cluster, token: str, method: str, address: str) -> str:
    socket = str(cluster.lab.host(MANAGER).stackd_socket)
    command = ["curl", "-sS", "--unix-socket", socket, "-H", f"Authorization: Bearer {token}"]
    command += ["--head"] if method == "HEAD" else ["-X", method]
    return subprocess.check_output([*command, f"http://d{address}"], errors="replace", timeout=120)


@pytest.mark.variant(of="test_no_route_gives_away_a_planted_secret")
def test_no_log_event_or_report_gives_away_a_secret(cluster: Cluster, tmp_path: Path) -> None:
    file = str(tmp_path / "compose.yaml")
    for version in (1, 2):
        plant(tmp_path, version)
        (tmp_path / "conf/large").write_text(MARKER * (version << 20))
        cluster.stack(
            "deploy", "-c", file, "--stable=0", "--timeout=120", "--resolve-image=never", STACK
        )
    shell = ("--entrypoint", "sh", f"{STACK}_web", "-c")
    assert MARKER in cluster.stack("run", "-T", *shell, "env").stdout
    wait_for("the run to go", lambda: "-run-" not in str(cluster.api("GET", "/tasks")))
    assert MARKER in cluster.stack("logs", "--since", "1h", STACK).stdout
    cluster.stack("run", "-d", *shell, "echo detached")
    cluster.stack("exec", "-T", f"{STACK}_web", "echo", MARKER)
    wanted = (
        {"Name": "reader", "Allow": ["personal"], "ReadOnly": True},
        {"Name": "branches", "Stacks": ["*"], "Previews": {}},
    )
    tokens = [cluster.api("POST", "/stackyard/tokens/create", one)["Token"] for one in wanted]
    stack = (str(ROOT / ".venv/bin/stack"), f"-Hunix://{cluster.lab.host(MANAGER).stackd_socket}")
    command = [*stack, "run", "-T", "--name", "console", *shell, "echo $COLOUR; cat"]
    pipe = subprocess.PIPE
    try:
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, env=environment()) as run:
            assert run.stdout is not None
            assert MARKER.encode() in run.stdout.readline()
            wait_for("the log", lambda: MARKER in cluster.stack("logs", "console").stdout)
            listings = {kind: cluster.api("GET", f"/{kind}") for kind in KINDS}
            pattern = giveaways(listings)
            tmp_path.touch()  # events and logs are read up to this time
            leaks = {}
            for token in tokens:
                for method, address in reading_requests(listings, int(tmp_path.stat().st_mtime)):
                    if found := pattern.findall(fetched(cluster, token, method, address)):
                        leaks[address.partition("?")[0]] = found
            assert not leaks
            reader = {"STACK_TOKEN": tokens[0]}
            assert "read-only" in cluster.stack("logs", "console", env=reader, code=1).stderr
            assert "detached" in cluster.stack("logs", "--since", "1h", STACK, env=reader).stdout
            for verb in ("status", "history", "ps", "services"):
                cluster.stack(verb, STACK, env=reader)
    finally:
        cluster.stack("token", "rm", "reader", "branches")


def project(directory: Path, *mounts: str) -> Path:
    directory.mkdir(exist_ok=True)
    web = {"image": lean()["image"], "volumes": mounts}
    (directory / "compose.yaml").write_text(json.dumps({"services": {"web": web}}))
    return directory


@pytest.mark.variant(of="test_a_link_does_not_leave_a_written_directory")
def test_a_container_gets_no_file_of_its_node_through_a_link(cluster: Cluster) -> None:
    def run(stack: str, script: str) -> str:
        return cluster.stack("exec", "-T", f"{stack}_web", "sh", "-c", script).stdout

    read = "cat /u/* 2>/dev/null; true"
    never = "--resolve-image=never"
    with manager(cluster) as machine:
        site = project(machine.directory / "site", "./uploads:/u")
        script = "mkdir uploads; echo logo >uploads/logo; echo seed >uploads/seed; git init -q"
        script += f"; git add .; echo photo >uploads/photo; echo {MARKER} >password"
        assert machine.run(site, "sh", "-ec", script).returncode == 0
        assert "taken over" in machine.deploy(site, never)
        run("site", "ln -s ../password /u/link; ln -sf ../password /u/logo")
        cdn = project(machine.directory / "cdn", "../site/uploads:/u:ro")
        assert "a container may have made" in machine.deploy(cdn, never)
        assert run("cdn", read) == "photo\nseed\n"
        machine.deploy(site, never, "--overwrite", "./uploads/logo")
        assert run("site", read) == "photo\nseed\n"
        project(site, "./uploads:/u:ro")
        assert "only its committed files" in machine.deploy(site, never, "--preview", "site-pr")
        assert run("site-pr", read) == "seed\n"
        cluster.stack("rm", "--preview", "site-pr")
