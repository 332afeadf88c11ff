"""The step in which a container without limits takes all memory and CPU time of the server."""

import time
from typing import Final

from cluster.features.proxy.memory import OOM_SCORE, PROTECTED_BYTES
from stack.engine_api.proxy import SERVICE, STACK
from tools.lab.real_server import PATIENCE_S
from tools.server.site import DEPLOY, Site, eventually, expect
from tools.support.small_image import SMALL
from tools.workloads.proxy_lab import IMAGE, caddy_archive

_GREEDY_S: Final = 100
_REQUEST_PAUSE_S: Final = 1
_DOMAIN: Final = "far.example.test"
_PROJECT: Final = f"""
services:
  web:
    image: {SMALL}
    init: true
    command: [sh, -c, "echo open >/tmp/index.html; exec httpd -f -h /tmp"]
    x-stack: {{http: "{_DOMAIN}:80"}}
    deploy: {{placement: {{constraints: [node.hostname == h1]}}}}
"""
_PIDS: Final = "pidof caddy; systemctl show -P MainPID stackd stack-netd"
_KILLS: Final = "awk '/^oom_kill /{ print $2 }' /proc/vmstat"
_GROUP: Final = "/sys/fs/cgroup/system.slice/docker-$id.scope"
_PROTECTION: Final = f"""
id=$(docker ps -q --no-trunc -f label=com.docker.swarm.service.name={SERVICE})
cat /proc/$(pidof caddy)/oom_score_adj {_GROUP}/memory.min
"""
_START_GREEDY: Final = f"""
id=$(docker run -d --rm --network none {SMALL} sh -c '
    sleep 5
    for n in $(seq 160); do dd if=/dev/zero of=/dev/null bs=16M & done
    exec sleep {2 * _GREEDY_S}')
systemd-run -q -p CPUWeight=10000 sh -c "sleep {_GREEDY_S}; echo 1 >{_GROUP}/cgroup.kill"
"""
"""Its processes need more memory than the server has. Like the workers of PHP, each is smaller than
the proxy, so the kernel would kill the proxy first. The engine is too starved to stop them."""


def greedy_container(site: Site) -> None:
    """Both daemons must outlast a greedy container, and the proxy must serve the peer's site."""
    run = site.server.run
    _serve_domain(site)
    _wait_for_protection(site)
    run("systemctl daemon-reload")
    _wait_for_protection(site)
    pids = run(_PIDS)
    kills = int(run(_KILLS))
    run(_START_GREEDY)
    end_s = time.monotonic() + _GREEDY_S
    waits_s = []
    while time.monotonic() < end_s:
        waits_s.append(_visit(site))
        time.sleep(_REQUEST_PAUSE_S)
    killed = int(run(_KILLS)) - kills
    print(f"{killed} processes killed; {len(waits_s)} answers, the slowest in {max(waits_s):.1f} s")
    expect("a shortage of memory", killed > 0, wanted=True)
    expect("the processes of the proxy and the daemons", run(_PIDS), pids)
    site.type(f"stack rm --timeout {PATIENCE_S} far {STACK}")


def _serve_domain(site: Site) -> None:
    site.server.write("/root/image.tar", caddy_archive())
    site.server.run(f"docker import /root/image.tar {IMAGE}")
    options = f"--image {IMAGE} --resolve-image never --timeout {PATIENCE_S}"
    site.type(f"stack proxy up --ca local {options}")
    (site.directory / "far.yaml").write_text(_PROJECT)
    site.type(f"{DEPLOY} -c far.yaml far")
    eventually("the domain", lambda: _visit(site))


def _wait_for_protection(site: Site) -> None:
    wanted = f"{OOM_SCORE}\n{PROTECTED_BYTES}\n"
    eventually("the proxy's protection", lambda: site.server.run(_PROTECTION) == wanted)


def _visit(site: Site) -> float:
    """Request the domain through the server's proxy, and return the seconds that it takes."""
    curl = "curl -fksS -m 30 --noproxy '*' -o /dev/null -w '%{time_total}'"
    record = f"{_DOMAIN}:443:{site.server.host.address}"
    return float(site.on_laptop(f"{curl} --resolve {record} https://{_DOMAIN}"))
