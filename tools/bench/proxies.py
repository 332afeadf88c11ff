"""The measurements of `scripts/bench/proxy`."""

import argparse
import json
import math
import re
import statistics
import tempfile
from pathlib import Path
from typing import Any, NamedTuple

from tools.bench.rows import docker_release, record
from tools.lab.client_host import ClientHost
from tools.lab.cluster import HOSTS, Cluster, wait_for
from tools.lab.host import LabError, run
from tools.lab.lab import Lab
from tools.lab.programs import tool
from tools.soak.proxy import ON_WORKERS
from tools.workloads.proxy_lab import IMAGE, import_caddy

OURS = "built-in"
CADDY = "plain Caddy"
PORTS = {OURS: 443, CADDY: 8443, "Traefik": 9443}
ZONE = "bench.test"
CONNECTIONS = 32
DOMAINS_PER_SERVICE = 100
BODIES = {"GET": "nil", "POST": '"word=hello"'}
"""The body of each method's requests, in Lua."""
PAGE = "<p>A page with thirty bytes</p>" * 100

_REQUESTS = """
local requests, sent = {{}}, 0
function init()
  for n = 1, {count}, {step} do
    requests[#requests + 1] = wrk.format("{method}", "/", {{Host = "n" .. n .. ".{zone}"}}, {body})
  end
end
function request()
  sent = sent + 1
  return requests[sent % #requests + 1]
end
"""
_CONNECTIONS_SO_FAR = ("busybox", "awk", "/^Tcp: [0-9]/ { print $7 }", "/proc/net/snmp")


class Round(NamedTuple):
    """The rate of one proxy, and how many requests each connection to the application has had."""

    per_s: float
    per_connection: float


def compare(description: str) -> int:
    """Bring up a cluster, measure, and print."""
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--domains", type=int, nargs="+", default=[1, 500])
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=int, default=3)
    options = parser.parse_args()
    with (
        tempfile.TemporaryDirectory(prefix="sy-proxy-", dir="/tmp") as name,
        Lab("", subnet="10.84.1.0/24", state=Path(name) / "lab") as lab,
    ):
        files = Path(name)
        lab.up(len(HOSTS), stackd=True, images=())
        cluster = Cluster(lab, files)
        cluster.restore()
        with cluster.long_heartbeats(), ClientHost(lab).plugged_in() as client:
            _start_proxy(cluster, files)
            for count in options.domains:
                _deploy(cluster, files, count)
                # The number of domains costs both methods the same, so POST needs only one row.
                for method in BODIES if count == options.domains[0] else ["GET"]:
                    _write_requests(files, count, method)
                    rounds = _measure(cluster, client, files, options)
                    _report(method, count, rounds, docker_release(lab))
    return 0


def _start_proxy(cluster: Cluster, files: Path) -> None:
    import_caddy(cluster.lab)
    made = run(
        "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
        "-subj", "/CN=bench", "-addext", f"subjectAltName=DNS:*.{ZONE}", "-keyout", "-",
    )  # fmt: skip
    (files / "site.pem").write_text(made.stdout)
    options = ("--ca", "local", "--certificate", f"{files}/site.pem", *ON_WORKERS)
    cluster.stack("proxy", "up", *options, "--image", IMAGE, "--resolve-image", "never")


def _deploy(cluster: Cluster, files: Path, count: int) -> None:
    names = [f"n{number}.{ZONE}" for number in range(1, count + 1)]
    step = math.ceil(count / DOMAINS_PER_SERVICE)
    pem = "/files/site.pem"
    sites = (f"{name} {{\n tls {pem} {pem}\n reverse_proxy web:80\n}}\n" for name in names)
    settings = f"{{\n default_sni {names[0]}\n auto_https disable_certs\n}}\n"
    (files / "Caddyfile").write_text(settings + "".join(sites))
    routers = {
        f"r{number}": {"rule": f"Host(`{name}`)", "service": "web", "tls": {}}
        for number, name in enumerate(names)
    }
    backends = {"web": {"loadBalancer": {"servers": [{"url": "http://web:80"}]}}}
    tls = {"stores": {"default": {"defaultCertificate": {"certFile": pem, "keyFile": pem}}}}
    dynamic = {"http": {"routers": routers, "services": backends}, "tls": tls}
    (files / "traefik.yaml").write_text(json.dumps(dynamic))

    def peer(name: str, *command: str) -> dict[str, Any]:
        mounted = ("site.pem", "Caddyfile", "traefik.yaml")
        volumes = [f"{files}/{file}:/files/{file}:ro" for file in mounted]
        return {
            "image": IMAGE,
            "command": command,
            "environment": {"DOMAINS": str(count)},  # so that it restarts
            "stop_signal": "SIGKILL",
            "ports": [f"{PORTS[name]}:443"],
            "volumes": [*volumes, f"{tool('traefik').resolve()}:/tools:ro"],
            "deploy": {"replicas": 2, "placement": {"constraints": [ON_WORKERS[1]]}},
        }

    web = {
        "image": IMAGE,
        "command": ["caddy", "respond", "--listen=:80", "--header=Content-Type: text/html", PAGE],
        "deploy": {"replicas": len(HOSTS)},
        "x-stack": {"http": names[::step]},
    }
    others = {
        f"other{first}": web | {"deploy": {}, "x-stack": {"http": names[first::step]}}
        for first in range(1, step)
    }
    caddy = peer(CADDY, "caddy", "run", "--config", "/files/Caddyfile")
    traefik = peer(
        *("Traefik", "/tools/bin/traefik", "--global.checknewversion=false"),
        *("--entrypoints.secure.address=:443", "--providers.file.filename=/files/traefik.yaml"),
    )
    cluster.deploy("bench", {"web": web, "caddy": caddy, "traefik": traefik, **others})


def _write_requests(files: Path, count: int, method: str) -> None:
    step = math.ceil(count / DOMAINS_PER_SERVICE)
    script = _REQUESTS.format(count=count, step=step, zone=ZONE, method=method, body=BODIES[method])
    (files / "requests.lua").write_text(script)


def _measure(
    cluster: Cluster, client: ClientHost, files: Path, options: argparse.Namespace
) -> dict[str, list[Round]]:
    wrk = tool("wrk").resolve()
    libraries = ":".join(map(str, wrk.glob("usr/lib/*-linux-gnu")))
    command = ("env", f"LD_LIBRARY_PATH={libraries}", f"{wrk}/usr/bin/wrk", "--timeout=10s")
    command += ("-t1", f"-c{CONNECTIONS}", f"-s{files}/requests.lua")
    servers = cluster.containers("bench_web")

    def connections() -> int:
        return sum(int(cluster.enter(server, *_CONNECTIONS_SO_FAR).stdout) for server in servers)

    def ask(name: str, host: int, seconds: int) -> Round:
        before = connections()
        # wrk takes the server's name from its URL, so a file of hosts gives that an address.
        (files / "hosts").write_text(f"{cluster.address(host)} n1.{ZONE}\n")
        script = f'mount --bind {files}/hosts /etc/hosts && exec "$@"'
        load = (*command, f"-d{seconds}s", f"https://n1.{ZONE}:{PORTS[name]}/")
        said = run(*client.argv("unshare", "--mount", "sh", "-c", script, "sh", *load)).stdout
        if "Non-2xx" in said or "Socket errors" in said:
            raise LabError(f"{name} has failed requests:\n{said}")
        [per_s] = map(float, re.findall(r"Requests/sec: +(\S+)", said))
        return Round(per_s, per_s * seconds / max(1, connections() - before))

    for name in PORTS:
        wait_for(name, lambda name=name: ask(name, HOSTS[0], 1))
    rounds: dict[str, list[Round]] = {name: [] for name in PORTS}
    for number in range(options.rounds):
        for name in reversed(PORTS) if number % 2 else PORTS:
            rounds[name].append(ask(name, HOSTS[number % len(HOSTS)], options.seconds))
    return rounds


def _report(method: str, count: int, rounds: dict[str, list[Round]], docker: str) -> None:
    domains = "one domain" if count == 1 else f"{count} domains"
    rates = {name: statistics.median(one.per_s for one in rounds[name]) for name in PORTS}
    pairs = zip(rounds[OURS], rounds[CADDY], strict=True)
    ratios = [ours.per_s / plain.per_s for ours, plain in pairs]
    ratio = statistics.median(ratios)
    spread = f"from {min(ratios):.2f} to {max(ratios):.2f}"
    print(f"{method}, {domains}: {ratio:.2f} times plain Caddy, {spread}")
    for name, rate in rates.items():
        reuse = statistics.median(one.per_connection for one in rounds[name])
        print(f"  {name:12} {rate:6.0f} a second, {reuse:.0f} for each new connection", flush=True)
    record(
        f"HTTPS {method} requests a second through the reverse proxy, with {domains}",
        f"{rates[OURS]:,.0f}, or {ratio:.2f} times plain Caddy",
        "; ".join(f"{name}: {rate:,.0f}" for name, rate in rates.items() if name != OURS),
        docker,
    )
