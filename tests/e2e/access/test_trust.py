"""The parties of docs/reference/security.md: each one has the rights in its row, and no others.

The function of a party tries the rights in its row. General statements are covered by more tests,
which tests/architecture/test_trust.py names. `pytest tests/e2e/access/test_trust.py` prints the counts.
"""

import http.client
import json
import re
import socket
import ssl
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import cached_property, partial
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import msgspec
import pytest

from cluster.api.routing import Route
from cluster.ca.credentials import NodeCredentials
from cluster.ca.credentials_file import CredentialsFile
from cluster.errors import FatalStorageError, Unauthenticated
from cluster.model.token import GRANTABLE
from cluster.network.kernel.namespaces import inside
from cluster.replication.backup_file import decrypt_backup
from cluster.rpc.methods import ALL_METHODS, MANAGERS
from stack.engine_api.well_known import TOKEN_PORT
from tests.e2e.access.dashboard_pages import opened
from tests.e2e.access.token_pipeline import Pipeline
from tests.e2e.networks.name_lookups import addresses
from tests.e2e.nodes.node_keys import is_wrapped
from tests.support.all_routes import ROUTES
from tests.support.node_calls import allowed_methods
from tools.lab.cluster import MANAGER, ROOT, Cluster, Container, idle, wait_for
from tools.support.identities import credentials
from tools.workloads.tcp_manager import METRICS_PORT, PORT, accepting_tokens

NEAR, FAR = 2, 3  # the worker from which parties call, and the one that comes and goes
SECRET, VARIABLE, SPOKEN = "canary-of-a-secret", "canary-of-a-variable", "canary-between-containers"
ELSEWHERE = {"Sec-Fetch-Site": "cross-site", "Origin": "https://elsewhere.example"}
PASSPHRASE = "correct horse"
PHRASE = {"STACK_BACKUP_PASSPHRASE": PASSPHRASE}
KINDS = ("can", "cannot")
STACK = str(ROOT / ".venv/bin/stack")
QUICK = ("--stable", "0", "--resolve-image", "never")

FOR_NODES = frozenset(method.name for method in ALL_METHODS if method.roles != MANAGERS)
SO_RCVBUFFORCE = 33  # man 7 socket; Python has no name for it
NOT_ASKED = ("/events", "/stackyard/changes", "/ui/session", "/stackyard/elsewhere")
"""Two streams without an end, and what only has an answer for the page or with a destination."""

LISTEN = """
import socket, sys
listener = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
while sys.argv[1].encode() not in listener.recv(65536):
    pass
open("/heard", "w")
"""

REACHING: dict[str, dict[str, Any]] = {
    "privileged": {"privileged": True},
    "host-binds": {"volumes": ["/:/host"]},
    "devices": {"devices": ["/dev/null:/dev/disk"]},
    "capabilities": {"cap_add": ["SYS_ADMIN"]},
    "host-namespaces": {"pid": "host"},
    "unconfined": {"security_opt": ["seccomp=unconfined"]},
    "volumes": {"volumes": ["theirs:/data"]},
    "ports": {"ports": ["22:80"]},
    "log-drivers": {"logging": {"driver": "syslog"}},
}
"""A setting of a service for each value of `--allow`; `exec` grants none."""


def on(host: int) -> dict[str, Any]:
    """A service that runs on one host."""
    return idle(placement={"constraints": [f"node.hostname==h{host}"]})


class Trial:
    """What one party has tried, and what of it differs from its row."""

    def __init__(self) -> None:
        self.can = self.cannot = 0
        self.wrong: list[str] = []

    def does(self, what: str, is_done: object) -> None:
        """Count something that the party can do."""
        self.can += 1
        if not is_done:
            self.wrong.append(f"cannot: {what}")

    def fails(self, what: str, is_refused: object) -> None:
        """Count something that the party cannot do."""
        self.cannot += 1
        if not is_refused:
            self.wrong.append(f"can: {what}")

    def calls(self, allowed: frozenset[str], expected: frozenset[str]) -> None:
        """Count each method between nodes."""
        for method in ALL_METHODS:
            if method.name in expected:
                self.does(f"call {method.name}", method.name in allowed)
            else:
                self.fails(f"call {method.name}", method.name not in allowed)


class Stage:
    """The stacks `shop` on h2 and `shop_eu` on h3, and a manager that also serves on TCP.

    What is of the second looks as if it were of the first.
    """

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster = cluster
        self.directory = directory
        self.trials: list[Trial] = []
        (directory / "pass").write_text(SECRET)
        serving = {**on(FAR), "image": "stackyard/hello:1"}
        self.printing = {
            **on(NEAR),
            "command": ["sh", "-c", "cat /run/secrets/pass; echo; exec sleep 100000"],
            "secrets": ["pass"],
            "stop_signal": "SIGKILL",  # a shell waits for no other
        }
        more = {"environment": {"KEY": VARIABLE}, "volumes": ["data:/data"]}
        self.deploy("shop", {"web": {**self.printing, **more}, "api": serving})
        self.deploy("shop_eu", {"web": {**serving, **more, "secrets": ["pass"]}})

    def file(self, services: dict[str, Any], **more: Any) -> str:
        """A compose file with these services, and the secret and the volume of all stacks."""
        secrets = {"pass": {"file": str(self.directory / "pass")}}
        content = {"services": services, "secrets": secrets, "volumes": {"data": {}}, **more}
        return self.cluster.compose_file(content)

    def deploy(self, name: str, services: dict[str, Any]) -> None:
        """Deploy a stack as an administrator."""
        self.cluster.stack("deploy", "-c", self.file(services), *QUICK, name)

    def token(self, name: str, *options: str) -> str:
        """Create a token, and return it."""
        return self.cluster.stack("token", "create", name, *options).stdout.strip()

    def ask(
        self, method: str, path: str, body: object = None, *, token: str = "",
        has_certificate: bool = False, port: int = PORT, **headers: str,
    ) -> tuple[int, str]:  # fmt: skip
        """Send a request from h2 over TCP; returns status and text, with the headers before it."""
        address = self.cluster.address(MANAGER)
        if port in (PORT, TOKEN_PORT):
            context = ssl.create_default_context(cafile=str(self.directory / "ca.pem"))
            if port == TOKEN_PORT:
                context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            if has_certificate:
                client = self.directory / "client"
                context.load_cert_chain(client / "cert.pem", client / "key.pem")
            connection = http.client.HTTPSConnection(address, port, timeout=60, context=context)
        else:
            connection = http.client.HTTPConnection(address, port, timeout=60)
        given = {"Content-Type": "application/json", **headers}
        if token:
            given["Authorization"] = f"Bearer {token}"
        content = None if body is None else json.dumps(body)
        with inside(self.cluster.lab.host(NEAR).label), closing(connection):
            connection.request(method, path, content, given)
            answer = connection.getresponse()
            text = answer.read().decode(errors="replace")
            return answer.status, f"{answer.headers}{text}"

    def credentials(self, host: int) -> NodeCredentials:
        """What a node has on its disk to prove who it is."""
        found = CredentialsFile(
            self.cluster.lab.host(host).directory / "stackd/certificates"
        ).load()
        assert found is not None
        return found

    def allowed(self, who: NodeCredentials) -> frozenset[str]:
        """The methods between nodes that the manager accepts from a client on h2."""
        return allowed_methods(self.cluster, NEAR, who)

    def come_back(self, role: str) -> None:
        """Let h3 leave, be removed, and join with a token for a role."""
        cluster, manager = self.cluster, f"{self.cluster.address(MANAGER)}:2377"
        cluster.stack("cluster", "leave", host=FAR)
        cluster.stack("node", "rm", "--force", "h3")
        cluster.stack("cluster", "join", "--token", cluster.token(role), manager, host=FAR)
        cluster.wait_for_node(FAR, "ready")

    @cached_property
    def backup(self) -> Path:
        """A backup from when the token `revoked` was valid; that is in `revoked.token`."""
        copy = self.directory / "cluster.backup"
        (self.directory / "revoked.token").write_text(self.token("revoked", "--stack", "shop"))
        self.cluster.stack("backup", "cluster", "create", str(copy), env=PHRASE)
        self.cluster.stack("token", "rm", "revoked")
        return copy

    def sees(self, container: Container, address: str, port: int) -> bool:
        """Whether a TCP connection from a container gets through."""
        pid = str(self.cluster.inspect(container)["State"]["Pid"])
        script = f"import socket; socket.create_connection(({address!r}, {port}), 2)"
        enter = ("nsenter", "-t", pid, "-n", "--", sys.executable, "-c", script)
        return not self.cluster.lab.enter(container.host, *enter, check=False).returncode


PARTIES: dict[str, Callable[[Stage, Trial], None]] = {}
VARIANTS = {
    "a container": pytest.mark.variant(
        of="test_containers_reach_their_own_stack_and_no_other_container"
    ),
    "a manager's disk; for 7 days also that of a former manager": pytest.mark.variant(
        of="test_no_secret_is_on_disk_in_plain_text"
    ),
    "the certificate of a demoted manager, or of one from before `--force-new-cluster`": pytest.mark.variant(
        of="test_the_state_decides_who_is_a_manager"
    ),
    "the manager join token": pytest.mark.variant(of="test_a_worker_is_promoted_and_demoted"),
    "a deploy token with `--allow`": pytest.mark.variant(
        of="test_a_setting_that_reaches_beyond_the_container_needs_its_permission"
    ),
}
"""Marks of costly rows on which no later one builds."""


def party(row: str) -> Callable[[Callable[[Stage, Trial], None]], None]:
    """Register what tries a row of the table, by its first cell."""
    return partial(PARTIES.__setitem__, row)


@pytest.fixture(scope="module")
def stage(hosts: Cluster) -> Iterator[Stage]:
    hosts.restore()
    with accepting_tokens(hosts) as directory:
        yield Stage(hosts, directory)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Make a case of each row; a decorator would come before the rows are registered."""
    metafunc.parametrize("row", [pytest.param(row, marks=VARIANTS.get(row, ())) for row in PARTIES])


def test_a_party_can_do_what_its_row_says(
    row: str, stage: Stage, record_property: Callable[[str, object], None]
) -> None:
    trial = Trial()
    stage.trials.append(trial)
    PARTIES[row](stage, trial)
    record_property(row, f"{trial.can:3} can, {trial.cannot:3} cannot")
    if len(stage.trials) == len(PARTIES):
        can, cannot = (sum(getattr(one, kind) for one in stage.trials) for kind in KINDS)
        record_property("all parties together", f"{can:3} can, {cannot:3} cannot")
    assert not trial.wrong


def filled(route: Route) -> str:
    """A path of the route, to what is of the stack `shop_eu` if there is such."""
    names = {
        "services": "shop_eu_web",
        "stacks": "shop_eu",
        "nodes": "h3",
        "secrets": "shop_eu_pass",
    }
    if route.pattern == "/stackyard/logs":
        return f"{route.pattern}?stack=shop_eu"
    path = route.pattern.removesuffix("/?").replace("{number}", "1")
    return re.sub(r"{\w+}", names.get(path.split("/")[1], "shop_eu_web"), path)


@party("a container")
def _(stage: Stage, trial: Trial) -> None:
    cluster = stage.cluster
    [own], manager = cluster.wait_running("shop_web", 1), cluster.address(MANAGER)
    [near], [far] = addresses(cluster, "shop_api"), addresses(cluster, "shop_eu_web")
    trial.does("reach what its node reaches", stage.sees(own, manager, PORT))
    trial.does("reach its stack's networks", stage.sees(own, near, 8080))
    trial.fails("reach networks of other stacks", not stage.sees(own, far, 8080))
    cluster.deploy("open", {"web": {**on(FAR), "ports": ["8099:80"]}})
    [public], [private] = (cluster.wait_running(name, 1) for name in ("open_web", "shop_eu_web"))
    pid = str(cluster.inspect(private)["State"]["Pid"])
    listed = cluster.lab.enter(FAR, "nsenter", "-t", pid, "-n", "ip", "-4", "address").stdout
    beside = sorted({*re.findall(r"inet ([\d.]+)", listed)} - {"127.0.0.1"})
    assert len(beside) > 1  # the network's, and that of the way out
    for address in beside:
        wait_for("it to listen", partial(stage.sees, private, address, 8080))
        trial.fails(f"reach {address} on its node", not stage.sees(public, address, 8080))
    cluster.stack("rm", "open")
    refused = partial(cluster.lab.netd, own.host, "GET", "/counters")
    before = refused()["refused_tunnel_packets"]
    script = f"import socket; socket.socket(type=2).sendto(b'x' * 60, ('{manager}', 4789))"
    pid = str(cluster.inspect(own)["State"]["Pid"])
    cluster.lab.enter(own.host, "nsenter", "-t", pid, "-n", "--", sys.executable, "-c", script)
    after = refused()["refused_tunnel_packets"]
    trial.fails("send packets into other nodes' tunnels", after == before + 1)

    sleeping = {"command": ["sleep", "100000"], "stop_signal": "SIGKILL", "network_mode": "host"}
    cluster.deploy("bare", {"ear": {**on(NEAR), "image": "stackyard/hello:1", **sleeping}})
    [ear] = cluster.wait_running("bare_ear", 1)
    cluster.docker("exec", "-d", ear.id, "python3", "-c", LISTEN, SPOKEN, host=NEAR)

    def is_heard() -> bool:
        cluster.enter(own, "wget", "-q", "-O", "-", f"http://{near}:8080/{SPOKEN}")
        return not cluster.docker(
            "exec", ear.id, "test", "-e", "/heard", host=NEAR, code=None
        ).returncode

    trial.does("read the traffic of all stacks with the host's network", wait_for("it", is_heard))
    cluster.stack("rm", "bare")


@party("the network between nodes")
def _(stage: Stage, trial: Trial) -> None:
    cluster = stage.cluster
    [own], [near] = cluster.wait_running("shop_web", 1), addresses(cluster, "shop_api")
    with inside(cluster.lab.switch.name):
        listener = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
    with listener:
        listener.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 64 << 20)
        listener.setblocking(False)
        cluster.enter(own, "wget", "-q", "-O", "-", f"http://{near}:8080/{SPOKEN}")
        cluster.api("POST", "/stackyard/services/shop_web/restart", {})
        wait_for("another task, with its secret", lambda: cluster.containers("shop_web") != [own])
        cluster.wait_running("shop_web", 1)
        heard = b""
        with suppress(BlockingIOError):
            while True:
                heard += listener.recv(65536)
    trial.does("read what containers send each other", SPOKEN.encode() in heard)
    trial.fails("read secrets on their way to a node", SECRET.encode() not in heard)
    trial.fails("read what else the managers send", VARIABLE.encode() not in heard)
    theirs = credentials("m2", "manager", root="theirs")
    own_root = stage.credentials(NEAR).root_ca_pem
    outsider = msgspec.structs.replace(theirs, root_ca_pem=own_root)
    trial.calls(stage.allowed(outsider), frozenset())


@party("TCP 2377, or the API with `--accept-tokens`, without credentials")
def _(stage: Stage, trial: Trial) -> None:
    status, text = stage.ask("GET", "/_ping")
    trial.does("see that there is a cluster", status == 401 and "needs a deploy token" in text)
    shown = text + stage.ask("GET", "/ui/")[1].partition("<")[0]
    trial.fails("see versions", not re.search(r"\d\.\d+\.\d|Python/|aiohttp", shown))
    for route in ROUTES.routes[::9]:  # clients that fail have to wait
        status, text = stage.ask(route.method, filled(route))
        trial.fails(f"{route.method} {route.pattern}", status == 401 and VARIABLE not in text)


@party("TCP 2372, the port for remote tokens, without such a token")
def _(stage: Stage, trial: Trial) -> None:
    body = {"Name": "far", "Stacks": ["far"], "Remote": True}
    remote = stage.cluster.api("POST", "/stackyard/tokens/create", body)["Token"]
    local = stage.token("near", "--stack", "far")
    ask = partial(stage.ask, "GET", port=TOKEN_PORT)
    assert ask("/services", token=remote)[0] == 200
    trial.does("see that there is a cluster", "needs a deploy token" in ask("/_ping")[1])
    trial.fails("load the dashboard", ask("/ui/")[0] == 401)
    trial.fails("use a certificate", ask("/services", has_certificate=True)[0] == 401)
    trial.fails("use another token", ask("/services", token=local)[0] == 401)
    stage.cluster.stack("token", "rm", "far", "near")


@party("an address of `stackd --metrics http://…`")
def _(stage: Stage, trial: Trial) -> None:
    status, text = stage.ask("GET", "/metrics", port=METRICS_PORT)
    trial.does("read names of services", status == 200 and "shop_web" in text)
    trial.fails("read values", VARIABLE not in text)
    for route in ROUTES.routes:
        if route.pattern != "/metrics":
            status, _ = stage.ask(route.method, filled(route), port=METRICS_PORT)
            trial.fails(f"{route.method} {route.pattern}", status in (404, 405))


@party("a read-only token")
def _(stage: Stage, trial: Trial) -> None:
    token = stage.token("tv", "--read-only")
    commands = {"dump": ["mysqldump", f"-p{SECRET}"], "restore": ["mysql", "--password", SECRET]}
    volumes = {"data": {"x-stack": {"backups": 1, **commands}}}
    file = stage.file({"db": {**idle(replicas=0), "volumes": ["data:/data"]}}, volumes=volumes)
    stage.cluster.stack("deploy", "-c", file, *QUICK, "dumped")
    trial.fails("see commands", "mysqldump" not in stage.ask("GET", "/services", token=token)[1])
    for route in ROUTES.routes:
        if route.dashboard != "look":
            status, text = stage.ask(route.method, filled(route), {}, token=token)
            trial.fails(f"{route.method} {route.pattern}", status == 403)
        elif route.method == "GET" and route.pattern not in NOT_ASKED:
            status, text = stage.ask("GET", filled(route), token=token)
            trial.fails(
                f"see values in {route.pattern}", not re.search(f"{SECRET}|{VARIABLE}", text)
            )
            if "{" not in route.pattern:
                trial.does(f"GET {route.pattern}", status == 200)


@party("a personal token made with `--read-only`")
def _(stage: Stage, trial: Trial) -> None:
    wanted = {"Name": "bob", "Allow": ["personal"], "ReadOnly": True}
    token = stage.cluster.api("POST", "/stackyard/tokens/create", wanted)["Token"]
    _, text = stage.ask("GET", "/services", token=token)
    trial.does("see services", "shop_web" in text)
    trial.fails("see values", VARIABLE not in text)
    trial.fails(
        "remove a service", stage.ask("DELETE", "/services/shop_web", token=token)[0] == 403
    )
    stage.cluster.stack("team", "rm", "bob")


@party("a personal token")
def _(stage: Stage, trial: Trial) -> None:
    wanted = {"Name": "alice", "Allow": ["personal"]}
    token = stage.cluster.api("POST", "/stackyard/tokens/create", wanted)["Token"]
    _, text = stage.ask("GET", "/swarm", token=token)
    trial.does("read the manager join token", stage.cluster.token("manager") in text)
    other = {"Name": "of-alice", "Stacks": ["*"]}
    trial.does(
        "create a token",
        stage.ask("POST", "/stackyard/tokens/create", other, token=token)[0] == 201,
    )
    stage.cluster.stack("team", "rm", "--tokens", "alice")
    trial.fails("keep it", "of-alice" not in str(stage.cluster.api("GET", "/stackyard/tokens")))


@party("a token for previews")
def _(stage: Stage, trial: Trial) -> None:
    token = stage.token("branches", "--previews", "--stack", "shop*")
    stack = partial(stage.cluster.stack, env={"STACK_TOKEN": token}, code=None)
    file = stage.cluster.compose_file({"services": {"web": idle(replicas=0)}})
    trial.does("deploy", not stack("deploy", "--preview", "-c", file, *QUICK, "shop-pr").returncode)
    trial.does("remove", not stack("rm", "--preview", "shop-pr").returncode)
    for method in ("GET", "DELETE"):
        status, _ = stage.ask(method, "/services/shop_web", token=token)
        trial.fails(f"{method} a service of an ordinary stack", status in {403, 404})
    stage.cluster.stack("token", "rm", "branches")


@party("a web page of another origin, in the browser of an administrator")
def _(stage: Stage, trial: Trial) -> None:
    as_browser = partial(stage.ask, has_certificate=True, **ELSEWHERE)
    for route in ROUTES.routes:
        if route.effect({}) is not None:
            status, text = as_browser(route.method, filled(route))
            is_refused = status == 403 and (route.method == "HEAD" or "another page" in text)
            trial.fails(f"{route.method} {route.pattern}", is_refused)
        elif "{" not in route.pattern and route.pattern not in NOT_ASKED:
            status, text = as_browser(route.method, filled(route))
            trial.does(f"send {route.method} {route.pattern}", status == 200)
            trial.fails(f"see {route.pattern}", "access-control-allow" not in text.lower())


@party("a browser in which the dashboard is open")
def _(stage: Stage, trial: Trial) -> None:
    cluster = stage.cluster
    service = cluster.service("shop_api")["ID"]
    with opened(f"unix://{cluster.lab.host(MANAGER).stackd_socket}", {}) as page:

        def status(method: str, path: str, body: object = None) -> int:
            try:
                page(method, path, body)
            except HTTPError as error:
                with error:
                    return error.code
            return 200

        def set_availability(wanted: str) -> int:
            node = cluster.node(NEAR)
            place = f"/nodes/{node['ID']}/update?version={node['Version']['Index']}"
            return status("POST", place, {**node["Spec"], "Availability": wanted})

        for what, path, body in (
            ("scale", f"/stackyard/services/{service}/scale", {"Replicas": 2}),
            ("restart", f"/stackyard/services/{service}/restart", {}),
            ("redeploy", f"/stackyard/services/{service}/redeploy", {}),
            ("roll back", "/stacks/shop/rollback", {"Revision": 1}),
        ):
            sent = status("POST", path, body)  # 400: no registry has the image to deploy again
            trial.does(what, sent == (400 if what == "redeploy" else 200))
        trial.does("drain", set_availability("drain") == 200)
        assert set_availability("active") == 200
        trial.fails("see values", VARIABLE not in json.dumps(page("GET", "/services")))
        for route in ROUTES.routes:
            if route.dashboard == "never":
                sent = status(route.method, filled(route), None if route.method == "GET" else {})
                trial.fails(f"{route.method} {route.pattern}", sent in (403, 405))
    cluster.stack("service", "scale", "shop_api=1")


@party("a deploy token")
def _(stage: Stage, trial: Trial) -> None:
    cluster = stage.cluster
    token = stage.token("ci", "--stack", "shop")
    pipeline, ask = Pipeline(cluster, stage.directory, token), partial(stage.ask, token=token)
    file = stage.file({"web": stage.printing, "job": {**stage.printing, **on(FAR)}})
    done = pipeline(STACK, "deploy", "-c", file, *QUICK, "shop")
    trial.does("deploy its stack, to any node", not done.returncode)
    cluster.wait_running("shop_job", 1)
    logs = "/services/shop_job/logs?stdout=1"
    wait_for("the job to print", lambda: SECRET in stage.ask("GET", logs, has_certificate=True)[1])
    trial.does("read its secrets", SECRET in ask("GET", logs)[1])
    for path in ("services", "tasks", "secrets", "networks", "stacks", "stackyard/volumes"):
        status, text = ask("GET", f"/{path}")
        trial.does(f"see its {path}", status == 200 and "shop" in text)
        trial.fails(f"see others' {path}", "shop_eu" not in text)
    for route in ROUTES.routes:
        path = filled(route)
        if route.tokens == "never":
            trial.fails(f"{route.method} {path}", ask(route.method, path, {})[0] == 403)
        elif "shop_eu" in path and route.tokens == "stack" and route.method in ("GET", "DELETE"):
            trial.fails(f"{route.method} {path}", ask(route.method, path)[0] in (403, 404))
    for path, body in (
        ("/stackyard/services/shop_eu_web/scale", {"Replicas": 0}),
        ("/stackyard/services/shop_eu_web/restart", {}),
        ("/stackyard/services/shop_eu_web/redeploy", {}),
        ("/stacks/shop_eu/rollback", {"Revision": 1}),
        ("/stackyard/images/push", {"Name": "shop_eu-web:latest"}),
    ):
        trial.fails(f"POST {path}", ask("POST", path, body)[0] in (403, 404))
    theirs = {"web": {**on(NEAR), "volumes": ["theirs:/data"]}}
    step = {"command": ["cat", "/data/x"], "volumes": ["theirs:/data"]}
    for how, services in (
        ("in a service", theirs),
        ("in a step", {"web": {**on(NEAR), "pre_start": [step]}}),
    ):
        file = stage.file(services, volumes={"theirs": {"external": True, "name": "shop_eu_data"}})
        done = pipeline(STACK, "deploy", "-c", file, *QUICK, "shop")
        is_refused = "deploy token ci may" in done.stderr
        trial.fails(f"mount the volume of another stack {how}", done.returncode and is_refused)


@party("a deploy token with `--allow`")
def _(stage: Stage, trial: Trial) -> None:
    cluster = stage.cluster
    plain = stage.token("plain", "--stack", "try")
    volumes = {"theirs": {"external": True, "name": "shop_eu_data"}}

    def deploys(token: str, service: dict[str, Any]) -> tuple[bool, str]:
        file = stage.file({"web": {**idle(replicas=0), **service}}, volumes=volumes)
        token_file = stage.directory / "try.token"
        token_file.write_text(token)
        command = ("--token-file", str(token_file), "deploy", "-c", file, *QUICK, "try")
        done = cluster.stack(*command, "--no-protect-data", code=None)  # the mounts come and go
        return not done.returncode, done.stderr

    assert {*REACHING, "exec"} == set(GRANTABLE)
    for word, setting in REACHING.items():
        token = stage.token(word, "--stack", "try", "--allow", word)
        is_done, said = deploys(plain, setting)
        advised = re.findall(r"--allow (\S+)", said)
        trial.fails(f"{word} without the word", not is_done and bool(advised))
        trial.does(word, deploys(token, setting)[0])
        if advised and word not in advised:  # a narrow permission, such as port=22
            narrow = stage.token(f"{word}-narrow", "--stack", "try", "--allow", advised[0])
            trial.does(f"{word} with {advised[0]}", deploys(narrow, setting)[0])
    on_workers = stage.token("workers", "--stack", "try", "--allow", "workers-only")
    trial.fails("run on managers with workers-only", not deploys(on_workers, {})[0])
    constrained = idle(replicas=0, placement={"constraints": ["node.role==worker"]})
    trial.does("run on workers", deploys(on_workers, constrained)[0])

    [container] = cluster.wait_running("shop_api", 1)
    body = {"Cmd": ["true"]}
    for options, wanted in (((), 403), (("--allow", "exec"), 201)):
        token = stage.token(f"enters{wanted}", "--stack", "shop", *options)
        status, _ = stage.ask("POST", f"/containers/{container.id}/exec", body, token=token)
        (trial.does if options else trial.fails)("enter its containers", status == wanted)


@party("a client certificate for `stackd --host`; the API's socket; a port with `--insecure-tcp`")
def _(stage: Stage, trial: Trial) -> None:
    cluster = stage.cluster
    key = cluster.lab.host(FAR).directory / "stackd/certificates/node.pem"
    ask = partial(stage.ask, has_certificate=True)
    container = {
        "Image": "stackyard/test:1",
        "Command": ["sh", "-c", f"cat /host{key}; exec sleep 100000"],
        "Mounts": [{"Type": "bind", "Source": "/", "Target": "/host", "ReadOnly": True}],
    }
    placement = {"Constraints": ["node.hostname==h3"]}
    task = {"ContainerSpec": container, "Placement": placement}
    status, _ = ask("POST", "/services/create", {"Name": "reach", "TaskTemplate": task})
    trial.does("mount the disk of a node", status == 201)
    cluster.wait_running("reach", 1)
    logs = "/services/reach/logs?stdout=1"
    wait_for("the logs", lambda: "END CERTIFICATE" in ask("GET", logs)[1])
    trial.does("read the node's key", "BEGIN PRIVATE KEY" in ask("GET", logs)[1])
    status, text = ask("GET", "/swarm")
    trial.does("read join tokens", "SWMTKN-1-" in text)
    trial.fails("read the authority's key there", "PRIVATE KEY" not in text)
    cluster.api("DELETE", "/services/reach")


@party("a backup and its passphrase")
def _(stage: Stage, trial: Trial) -> None:
    content = stage.backup.read_bytes()
    state = decrypt_backup(content, PASSPHRASE)
    assert state.cluster is not None
    trial.does("read the authority's key", "PRIVATE KEY" in state.cluster.root_ca.key_pem)
    trial.does("read join tokens", state.cluster.manager_token)
    trial.does("read secrets", SECRET.encode() in [one.spec.data for one in state.secrets])
    trial.fails("read it without the passphrase", SECRET.encode() not in content)
    with pytest.raises(Unauthenticated):
        decrypt_backup(content, PASSPHRASE + "s")


@party("root on a manager, or its certificate")
def _(stage: Stage, trial: Trial) -> None:
    everything = frozenset(method.name for method in ALL_METHODS)
    trial.calls(stage.allowed(stage.credentials(MANAGER)), everything)


@party("a manager's disk; for 7 days also that of a former manager")
def _(stage: Stage, trial: Trial) -> None:
    cluster = stage.cluster
    state = cluster.lab.host(MANAGER).directory / "stackd"
    trial.does("be the manager", stage.credentials(MANAGER).identity.role == "manager")
    said = cluster.stack("cluster", "lock", "on").stdout
    key = next(word for word in said.split() if word.startswith("SWMKEY-"))
    try:
        wait_for("the keys to be wrapped", lambda: is_wrapped(state / "node-key"))
        with pytest.raises(FatalStorageError, match="private key cannot be decrypted"):
            stage.credentials(MANAGER)
        files = [path.read_bytes() for path in state.rglob("*") if path.is_file()]
        for what, text in (("the unlock key", key), ("keys", "BEGIN PRIVATE"), ("secrets", SECRET)):
            trial.fails(f"read {what}", not any(text.encode() in content for content in files))
    finally:
        cluster.stack("cluster", "lock", "off")


@party("root on a worker, or its certificate")
def _(stage: Stage, trial: Trial) -> None:
    cluster = stage.cluster
    trial.calls(stage.allowed(stage.credentials(NEAR)), FOR_NODES)
    (stage.directory / "pass").write_text("another secret")
    stage.deploy("shop_eu", {"web": {**stage.printing, **on(FAR)}})
    cluster.wait_running("shop_eu_web", 1)
    cluster.wait_running("shop_web", 1)

    def finds(text: str) -> bool:
        places = ("/run", str(cluster.lab.host(NEAR).directory / "stackd"))
        return not cluster.lab.enter(NEAR, "grep", "-rqsF", text, *places, check=False).returncode

    trial.does("read secrets of its own tasks", finds(SECRET))
    trial.fails("read secrets of other nodes' tasks", not finds("another secret"))
    for command in (
        ("backup", "cluster", "create", str(stage.directory / "x")),
        ("node", "promote", "h2"),
    ):
        done = cluster.stack(*command, host=NEAR, code=None, env=PHRASE)
        trial.fails(" ".join(command[:2]), done.returncode)


@party("the manager join token")
def _(stage: Stage, trial: Trial) -> None:
    cluster = stage.cluster
    stage.come_back("manager")
    wait_for("h3 to manage", lambda: cluster.swarm_state(FAR)["ControlAvailable"])
    copy = wait_for("the state to be there", lambda: cluster.api("GET", "/swarm", host=FAR))
    trial.does("get a copy of the state", copy["JoinTokens"]["Manager"] == cluster.token("manager"))
    allowed = stage.allowed(stage.credentials(FAR))
    trial.does("act as a manager", allowed > FOR_NODES)


@party("the certificate of a demoted manager, or of one from before `--force-new-cluster`")
def _(stage: Stage, trial: Trial) -> None:
    cluster = stage.cluster
    if stage.credentials(FAR).identity.role != "manager":
        cluster.stack("node", "promote", "h3")
        wait_for("h3 to manage", lambda: stage.credentials(FAR).identity.role == "manager")
        wait_for("h3 to take part", lambda: cluster.api("GET", "/swarm", host=FAR))
    former = stage.credentials(FAR)
    wait_for(
        "h3 to be demoted", lambda: not cluster.docker("node", "demote", "h3", code=None).returncode
    )
    wait_for("h3 to be a worker", lambda: "ManagerStatus" not in cluster.node(FAR))
    assert former.identity.role == "manager"
    trial.calls(stage.allowed(former), FOR_NODES)


@party("the worker join token")
def _(stage: Stage, trial: Trial) -> None:
    stage.come_back("worker")
    [_] = stage.cluster.wait_running("shop_api", 1)
    trial.does("add workers, which get tasks", stage.cluster.containers("shop_api"))
    trial.calls(stage.allowed(stage.credentials(FAR)), FOR_NODES)


@party("the certificate of a removed node")
def _(stage: Stage, trial: Trial) -> None:
    removed = stage.credentials(FAR)
    stage.cluster.stack("node", "rm", "--force", "h3")
    trial.calls(stage.allowed(removed), frozenset())


@party("a credential that was revoked after a backup, once that backup is restored")
def _(stage: Stage, trial: Trial) -> None:
    cluster, copy = stage.cluster, str(stage.backup)
    revoked = {"STACK_TOKEN": (stage.directory / "revoked.token").read_text()}
    cluster.stack("cluster", "leave", "--force", host=FAR)
    said = cluster.stack("backup", "cluster", "restore", copy, host=FAR, env=PHRASE).stdout
    trial.does("be seen: restore lists it", "revoked" in said)
    is_in = partial(cluster.stack, "services", "shop", host=FAR, env=revoked, code=None)
    trial.fails("use a token before it is confirmed", is_in().returncode)
    cluster.stack("token", "confirm", "revoked", host=FAR)
    trial.does("use it once it is", not is_in().returncode)
