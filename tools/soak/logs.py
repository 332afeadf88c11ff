"""The first crash of a loop can be found afterwards, and a flood of output harms no other stack.

The end-to-end tests run the same two scenarios with smaller numbers.
"""

import argparse
import json
import sys
import time
from functools import partial
from pathlib import Path
from typing import Any

from tools.lab.cluster import WORKERS, Cluster, lean, three_hosts, wait_for
from tools.lab.ending import until_signal
from tools.lab.host import in_parallel

MIB = 1 << 20
RESERVE_BYTES = 64 * MIB
"""The reserve of a disk of up to 1280 MiB."""

RUN_BYTES = 70_000_000
"""What one container of a flood prints, which is more than its log may hold."""

_QUICK_CRASHES = 3  # after more crashes in a row, restarts are delayed
_COUNT = "n=$$(($$(cat /data/count 2>/dev/null || echo 0) + 1)); echo $$n >/data/count; sync"
_STAY = "trap 'exit 0' TERM; sleep 100000 & wait"


def on_host(host: int, script: str, **more: Any) -> dict[str, Any]:
    """A compose service that runs a script on one host, and is restarted at once."""
    service = lean(
        placement={"constraints": [f"node.hostname==h{host}"]},
        restart_policy={"condition": "any", "delay": "100ms"},
        update_config={"failure_action": "continue", "monitor": "100ms"},
    )
    return {**service, "command": ["sh", "-c", script], **more}


def found(cluster: Cluster, text: str, *arguments: str) -> list[str]:
    """The lines with a text, from both streams of `stack logs --grep`."""
    done = cluster.stack("logs", "--grep", text, *arguments)
    return [line for line in (done.stdout + done.stderr).splitlines() if text in line]


def kept_directory(cluster: Cluster, host: int) -> Path:
    """Where the machine finds the kept logs of a host."""
    root = cluster.lab.engine(host, "GET", "/info")["DockerRootDir"]
    return cluster.lab.path_in(host, root) / "stackyard-logs" / cluster.api("GET", "/swarm")["ID"]


def bad_night(cluster: Cluster, stack: str, crashes: int, deployments: int) -> None:
    """Crash and deploy a service on each worker, stop it, cut the power, and search its logs."""
    crash = f'if [ $$n -le {crashes} ]; then echo "crash number $$n." >&2; exit 3; fi'

    def deploy(version: int, *options: str) -> None:
        script = f'{_COUNT}; {crash}; echo "version {version} runs."; {_STAY}'
        services = {
            f"app{host}": on_host(host, script, volumes=[f"count{host}:/data"]) for host in WORKERS
        }
        volumes: dict[str, object] = {f"count{host}": {} for host in WORKERS}
        file = cluster.compose_file({"services": services, "volumes": volumes})
        here = ("--stable", "0", "--resolve-image", "never")
        cluster.stack("deploy", "-c", file, *here, *options, stack)

    def have_printed(text: str, times: int) -> bool:
        lines = found(cluster, text, stack)
        return all(sum(f"@h{host} " in line for line in lines) >= times for host in WORKERS)

    deploy(0, "--detach")
    _check_advice(cluster, f"{stack}_app{WORKERS[0]}")
    for count in range(_QUICK_CRASHES, crashes, _QUICK_CRASHES):
        wait_for(f"{count} crashes", partial(have_printed, "crash number", count))
        for host in WORKERS:
            cluster.docker("service", "update", "--detach", "--force", f"{stack}_app{host}")
    wait_for("the end of the crashes", lambda: have_printed("version 0", 1))
    for version in range(1, deployments + 1):
        deploy(version)
    cluster.stack("-p", stack, "stop")
    wait_for("no container", lambda: not cluster.containers())
    for host in WORKERS:
        cluster.lab.poweroff(host)
    in_parallel(lambda one: cluster.lab.poweron(one.index), list(map(cluster.lab.host, WORKERS)))
    wait_for("the nodes' logs", lambda: have_printed("crash number 1.", 1))
    _check_night(cluster, stack, crashes, deployments)


def _check_advice(cluster: Cluster, service: str) -> None:
    """Type the command that the doctor gives for a crash loop."""

    def remedies() -> list[str]:
        findings = json.loads(cluster.stack("cluster", "doctor", "--json", code=None).stdout)
        return [one["Remedy"] for one in findings if one["Remedy"].endswith(f" {service}")]

    [remedy] = wait_for("the doctor's advice", remedies)
    done = cluster.stack(*remedy.split()[1:])
    crashes = [line for line in done.stdout.splitlines() if "crash number" in line]
    assert crashes == [f"{service}.1@h{WORKERS[0]} | crash number 1."], (remedy, done.stdout)


def _check_night(cluster: Cluster, stack: str, crashes: int, deployments: int) -> None:
    first = sorted(found(cluster, "crash number 1.", stack))
    assert first == [f"{stack}_app{host}.1@h{host} | crash number 1." for host in WORKERS], first
    for host in WORKERS:
        service = f"{stack}_app{host}"
        lines = found(cluster, "crash number", "--raw", service)
        assert lines == [f"crash number {n}." for n in range(1, crashes + 1)], lines
        lines = [line for line in found(cluster, "runs.", "--raw", service) if " 0 " not in line]
        assert lines == [f"version {n} runs." for n in range(1, deployments + 1)], lines
        ends = cluster.stack("logs", "--grep", "crash number 1.", service).stderr
        assert " exited with code 3 at " in ends, ends
        lines = found(cluster, "crash number", "--first-failure", "--raw", service)
        assert lines[0] == "crash number 1.", lines
        assert "crash number 2." not in lines, lines


def flood(cluster: Cluster, host: int, runs: int, run_bytes: int = RUN_BYTES) -> int:
    """Let one stack print `run_bytes` so many times beside a quiet one; return the least room.

    The host needs a disk of its own.
    """
    cluster.deploy("quiet", {"web": on_host(host, f"echo 'a quiet line'; {_STAY}")})
    wait_for("the quiet line", lambda: found(cluster, "a quiet line", "quiet"))
    cluster.stack("rm", "--yes", "quiet")
    noise = f"head -c {run_bytes * 3 // 4} /dev/urandom | base64 -w 8000"  # it hardly compresses
    script = f'{_COUNT}; [ $$n -le {runs} ] || {{ {_STAY}; }}; {noise}; echo "end of run $$n."'
    services = {"web": on_host(host, script, volumes=["count:/data"])}
    file = cluster.compose_file({"services": services, "volumes": {"count": {}}})
    cluster.stack("deploy", "-c", file, "--resolve-image", "never", "--detach", "noisy")
    free: list[int] = []

    def has_ended() -> bool:
        free.append(cluster.lab.free_bytes(host))
        count = kept.parents[1] / "volumes/noisy_count/_data/count"
        return count.exists() and int(count.read_text() or 0) > runs

    kept = kept_directory(cluster, host)
    wait_for("the end of the flood", has_ended, limit_s=30 * runs)
    assert len(found(cluster, f"end of run {runs}.", "noisy")) == 1
    assert not found(cluster, "end of run 1.", "noisy"), "the disk was not short of room"
    assert found(cluster, "a quiet line", "quiet") == [f"quiet_web.1@h{host} | a quiet line"]
    assert cluster.lab.free_bytes(host) > RESERVE_BYTES
    # A running container may write into the reserve for the second that the node needs to react.
    assert min(free) > RESERVE_BYTES // 2, f"only {min(free)} bytes were free"
    return min(free)


def main() -> int:
    """Run both scenarios on Docker 20.10 and the newest."""
    parser = argparse.ArgumentParser(prog="scripts/soak logs", description=__doc__)
    parser.add_argument("--crashes", type=int, default=50)
    parser.add_argument("--deployments", type=int, default=12)
    parser.add_argument("--gigabytes", type=float, default=2.0, help="that the flood prints")
    options = parser.parse_args()
    with three_hosts("logs", "10.84.12.0/24", "newest,20.10") as cluster:
        host = WORKERS[-1]
        cluster.lab.give_disk(host, 800 * MIB)
        cluster.restore()
        began_s = time.monotonic()
        bad_night(cluster, "shop", options.crashes, options.deployments)
        print(
            f"the first crash was found once, after {time.monotonic() - began_s:.0f} s", flush=True
        )
        least = flood(cluster, host, -(-int(options.gigabytes * 1e9) // RUN_BYTES))
        print(f"the quiet stack kept its log, and at least {least // MIB} MiB were free")
    return 0


if __name__ == "__main__":
    sys.exit(until_signal(main))
