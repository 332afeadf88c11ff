"""Sends the most expensive request of each kind that a deploy token may make.

`tools.soak.stalls` runs it as a program in a host of its lab, against the token port of the lab's
managers. It prints a line for each kind. A kind fails if a request gets another status than the
expected ones, since a request that is refused early would cost nothing.
"""

import base64
import contextlib
import http.client
import itertools
import json
import ssl
import sys
import time
from collections import Counter
from collections.abc import Callable, Container, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import quote

from stack.engine_api.project_files import ARCHIVE_LABEL, MOST_ENTRIES, TARGETS, Entry, pack
from stack.engine_api.well_known import EXTENSION_LABEL, TOKEN_PORT
from tools.workloads.token_flood import LABELS, STACK, service

Json = dict[str, Any]

DOMAIN: Final = "soak.test"
DONE: Final = frozenset({HTTPStatus.OK, HTTPStatus.CREATED, HTTPStatus.NO_CONTENT})
DONE_OR_TOO_LONG: Final = DONE | {HTTPStatus.FORBIDDEN}
PATIENCE_S: Final = 120.0  # for one request, with its repetitions after a 503
RETRY_S: Final = 1.0
RECONCILING_S: Final = 3.0  # what follows from a deployment costs time too
RUNNING_S: Final = 7.0  # how long tasks are left to restart
READERS: Final = 24

_TEMPLATE: Final = '{{env "A"}}{{.Task.ID}}' * 1300  # 30 kB
_NETWORK: Final = f"{STACK}_default"


class UnexpectedResponse(Exception):
    """A request has got a status that its kind does not expect."""


def any_certificate() -> ssl.SSLContext:
    """Return a TLS context for the lab's token port, whose certificate is self-signed."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


class Holder:
    """The holder of a remote token for the stack "shop", who asks the managers in turn."""

    def __init__(self, addresses: Sequence[str], token: str) -> None:
        self._addresses = itertools.cycle(addresses)
        self._headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        self._context = any_certificate()
        self._numbers = itertools.count()
        self.statuses: Counter[int] = Counter()  # 0 stands for a connection that was closed

    @property
    def kinds(self) -> dict[str, Callable[[], None]]:
        """All kinds of requests by name."""
        return {
            "templated configs": self.deploy_templates,
            "templated variables": self.try_templated_variables,
            "archives": self.deploy_archives,
            "services and lists": self.deploy_services,
            "mounts": self.deploy_mounts,
            "ports and domains": self.deploy_ports,
            "networks": self.deploy_networks,
            "project files of a task": self.run_with_project_files,
            "templates of a task": self.run_with_templates,
            "records of paths": self.store_paths,
            "wide JSON": self.send_wide_json,
        }

    def deploy_templates(self) -> None:
        """Deploy 250 templated configs of 30 kB."""
        configs = [self._templated_config() for _ in range(250)]
        self._deploy({"Configs": configs}, DONE_OR_TOO_LONG)

    def try_templated_variables(self) -> None:
        """Try a deployment whose services have megabytes of templates in their variables."""
        variables = [f"A{number}={'{{.Task.ID}}' * 2500}" for number in range(25)]
        specs = [self._service(Env=variables) for _ in range(6)]
        self._ask("POST", f"/stacks/{STACK}/try", _deployment(specs), DONE_OR_TOO_LONG)

    def deploy_archives(self) -> None:
        """Deploy as many archives with the most files as a request holds."""
        self._deploy({"Secrets": [self._archive() for _ in range(60)]}, DONE_OR_TOO_LONG)

    def deploy_services(self) -> None:
        """Deploy the most services and tasks, list them from many clients, and roll back."""
        specs = [self._service(replicas=4) for _ in range(1200)]
        self._deploy(_deployment(specs[:1]))
        self._deploy(_deployment(specs[1:]))
        names = quote(json.dumps({"name": [f"x{number}" for number in range(400)]}))
        paths = (
            "/tasks",
            f"/tasks?filters={names}",
            "/services?status=true",
            "/stackyard/changes",
            f"/stacks/{STACK}/revisions",
            "/stackyard/usage",
        )
        with ThreadPoolExecutor(READERS) as readers:
            asked = itertools.islice(itertools.cycle(paths), READERS)
            list(readers.map(lambda path: self._ask("GET", path), asked))
        self._ask("POST", f"/stacks/{STACK}/rollback", {})

    def deploy_mounts(self) -> None:
        """Deploy the most mounts, which the leader works out for each replica."""
        specs = []
        for _ in range(2):
            own = {"Type": "volume", "Source": self._name() + "-{{.Task.Slot}}", "Target": "/own"}
            shared = [{"Type": "tmpfs", "Target": f"/{number}"} for number in range(19)]
            specs.append(self._service(replicas=500, Mounts=[own, *shared]))
        self._deploy(_deployment(specs))

    def deploy_ports(self) -> None:
        """Deploy the most published ports and paths of domains."""
        specs = []
        for number in range(20):
            routes = [
                {"name": f"d{number}.{DOMAIN}", "path": f"/{n}", "port": 80} for n in range(100)
            ]
            spec = self._service({"http": routes})
            published = range(10_000 + number * 100, 10_100 + number * 100)
            ports = [{"TargetPort": 80, "PublishedPort": port} for port in published]
            specs.append({**spec, "EndpointSpec": {"Ports": ports}})
        self._deploy(_deployment(specs))

    def deploy_networks(self) -> None:
        """Deploy thousands of networks."""
        networks = [self._network(self._name()) for _ in range(2000)]
        self._deploy({"Networks": networks}, DONE_OR_TOO_LONG)

    def run_with_project_files(self) -> None:
        """Let a task with nearly the most files of a project restart again and again."""
        archives = [self._archive() for _ in range(12)]
        secrets = []
        mounts = []
        for number, archive in enumerate(archives):
            target = f"{TARGETS}{number}"
            secrets.append({"SecretName": archive["Name"], "File": _file_target(target)})
            mounts.append({"archive": target, "path": "files", "target": f"/files{number}"})
        spec = self._service({"container": {"project_files": mounts}}, Secrets=secrets)
        self._run(spec, {"Secrets": archives})

    def run_with_templates(self) -> None:
        """Let a task restart again and again whose node has to fill in many templates."""
        config = self._templated_config()
        targets = [_file_target(f"/config{number}") for number in range(100)]
        configs = [{"ConfigName": config["Name"], "File": target} for target in targets]
        self._run(self._service(Configs=configs), {"Configs": [config]})

    def store_paths(self) -> None:
        """Store many records of paths, and remove them."""
        records = [{"Path": f"directory/{number}", "Kind": "files"} for number in range(1000)]
        for sent in (records, []):
            self._ask("PUT", f"/stackyard/project-paths/{STACK}", {"Paths": sent})

    def send_wide_json(self) -> None:
        """Send the most values that a request may have, to each route that decodes a spec."""
        spec = self._service(Mounts=[{}] * 55_000)
        refused = {HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN}
        self._ask("POST", "/services/create", spec, refused)
        self._ask("POST", f"/stacks/{STACK}/deploy", _deployment([spec]), refused)
        self._ask("POST", "/stackyard/runs", _deployment([spec]), refused)

    def remove_stack(self) -> None:
        """Remove all that the stack has, in one request."""
        removal = {}
        for kind in ("Services", "Secrets", "Configs", "Networks"):
            listed = self._ask("GET", f"/{kind.lower()}")
            own = (one for one in listed if one.get("Spec", one)["Name"].startswith(f"{STACK}_"))
            removal[kind] = [one.get("ID") or one["Id"] for one in own]
        if any(removal.values()):
            self._ask("POST", f"/stacks/{STACK}/remove", removal)

    def _run(self, spec: Json, files: Json) -> None:
        """Deploy a service whose task ends after a second, and check that it has run."""
        template = spec["TaskTemplate"]
        del template["Placement"]
        template["ContainerSpec"]["Command"] = ["sleep", "1"]
        template["RestartPolicy"] = {"Condition": "any", "Delay": 1}
        spec["Mode"] = {"Replicated": {"Replicas": 1}}
        self._deploy({**_deployment([spec]), **files})
        time.sleep(RUNNING_S)
        for _ in _until(PATIENCE_S):
            statuses = [task["Status"] for task in self._ask("GET", "/tasks")]
            if any(status["State"] == "complete" for status in statuses):
                return
        raise UnexpectedResponse(f"no task has run: {statuses[:3]}")

    def _deploy(self, body: Json, expected: Container[int] = DONE) -> None:
        if "Services" in body and not self._ask("GET", f"/networks?filters={_DEFAULT_ONLY}"):
            body = {**body, "Networks": [self._network(_NETWORK)]}
        self._ask("POST", f"/stacks/{STACK}/deploy", body, expected)
        if "Services" in body:
            time.sleep(RECONCILING_S)

    def _name(self) -> str:
        return f"{STACK}_n{next(self._numbers)}"

    def _service(self, extensions: Json | None = None, replicas: int = 0, **container: Any) -> Json:
        labels = {EXTENSION_LABEL: json.dumps(extensions)} if extensions else {}
        spec: Json = service(self._name(), replicas=replicas, labels=labels)
        spec["TaskTemplate"]["ContainerSpec"] |= container
        spec["TaskTemplate"]["Networks"] = [{"Target": _NETWORK}]
        return spec

    def _network(self, name: str) -> Json:
        network = {"Name": name, "Labels": LABELS, "Driver": "overlay"}
        if name == _NETWORK:
            return {**network, "IPAM": {"Config": [{"Subnet": "10.200.0.0/16"}]}}
        return network

    def _templated_config(self) -> Json:
        data = base64.b64encode(_TEMPLATE.encode()).decode()
        templating = {"Name": "golang"}
        return {"Name": self._name(), "Labels": LABELS, "Data": data, "Templating": templating}

    def _archive(self) -> Json:
        files = (Entry("files", str(number), "file") for number in range(MOST_ENTRIES - 1))
        data = base64.b64encode(pack((Entry("files", "", "directory"), *files))).decode()
        labels = {**LABELS, ARCHIVE_LABEL: '["files"]'}
        return {"Name": self._name(), "Labels": labels, "Data": data}

    def _ask(
        self, method: str, path: str, body: Any = None, expected: Container[int] = DONE
    ) -> Any:
        """Send a request until the token has time for it, and return the decoded response."""
        data = None
        if body is not None:  # escaped braces do not count towards the values of a request
            data = json.dumps(body).encode().replace(b"{{", rb"\u007b\u007b")
        for _ in _until(PATIENCE_S):
            status, content = self._send(method, path, data)
            self.statuses[status] += 1
            if status not in {0, HTTPStatus.SERVICE_UNAVAILABLE}:
                break
        if status not in expected:
            raise UnexpectedResponse(f"{method} {path[:60]}: {status} {content[:300]!r}")
        return json.loads(content) if content else None

    def _send(self, method: str, path: str, data: bytes | None) -> tuple[int, bytes]:
        connection = http.client.HTTPSConnection(
            next(self._addresses), TOKEN_PORT, timeout=PATIENCE_S, context=self._context
        )
        try:
            with contextlib.closing(connection):
                connection.request(method, path, data, self._headers)
                response = connection.getresponse()
                return response.status, response.read()
        except (OSError, http.client.HTTPException) as error:
            return 0, str(error).encode()


_DEFAULT_ONLY: Final = quote(json.dumps({"name": [_NETWORK]}))


def _deployment(specs: Sequence[Json]) -> Json:
    return {"Services": [{"Spec": spec} for spec in specs]}


def _file_target(name: str) -> Json:
    return {"Name": name, "UID": "0", "GID": "0", "Mode": 0o444}


def _until(seconds: float) -> Iterator[None]:
    """Yield at once, and again after each pause, until some time has passed."""
    end_s = time.monotonic() + seconds
    yield
    while time.monotonic() < end_s:
        time.sleep(RETRY_S)
        yield


def main() -> int:
    """Send every kind once, and go on until the time is up: token, seconds, kinds, addresses."""
    token, seconds, chosen, *addresses = sys.argv[1:]
    holder = Holder(addresses, token)
    end_s = time.monotonic() + float(seconds)
    kinds = {name: send for name, send in holder.kinds.items() if chosen in name}
    has_failed = not kinds
    for number, (name, send) in enumerate(itertools.cycle(kinds.items())):
        if number >= len(kinds) and time.monotonic() > end_s:
            break
        holder.statuses.clear()
        began_s = time.monotonic()
        problem = ""
        for step in (send, holder.remove_stack):
            try:
                step()
            except UnexpectedResponse as error:
                has_failed = True
                problem += f", FAILED: {error}"
        statuses = dict(sorted(holder.statuses.items()))
        print(f"{name}: {time.monotonic() - began_s:.0f} s, {statuses}{problem}", flush=True)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
