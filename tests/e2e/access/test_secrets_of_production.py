"""Readers and previews get no secret of a stack that runs on real engines."""

import subprocess
from pathlib import Path

import pytest

from tests.support.planted_secrets import KINDS, MARKER, STACK, giveaways, plant, reading_requests
from tools.lab.cluster import MANAGER, Cluster, wait_for
from tools.lab.host import ROOT, environment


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
