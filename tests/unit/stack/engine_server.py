"""A fake Engine API on a real unix socket, for tests of the client.

It keeps objects as sent, checks versions, and runs every task at once by default. It has the
routes of stacks, unless `is_swarm` is set.
"""

import json
import re
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingMixIn, UnixStreamServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

Json = dict[str, Any]


class Failure(Exception):
    def __init__(self, status: int, message: str, **members: Any) -> None:
        self.status, self.message, self.members = status, message, members


class EngineServer:
    """State and answers; `requests` records what was asked that changes something.

    A deployment or a removal of a stack is recorded there as one request for each of its objects.
    """

    def __init__(self) -> None:
        self.services: dict[str, Json] = {}
        self.findings: list[Json] = []  # of the doctor
        self.counters: dict[str, Json] = {}  # by a network's ID
        self.previous: dict[str, Json] = {}  # specs by the service's ID
        self.networks: dict[str, Json] = {}
        self.files: dict[str, list[Json]] = {"secrets": [], "configs": []}
        self.clock: Callable[[], float] | None = None  # the Unix time there, None for the real one
        self.log = b""
        self.search = b""  # the response to a search of logs
        self.quiet: dict[str, threading.Event] = {}  # services whose log is empty until then
        self.audit: list[Json] | None = None  # None for a server that has no such log
        self.log_queries: list[dict[str, str]] = []
        self.tasks: list[Json] = []
        self.mounts: dict[str, list[Json] | int] = {}  # of containers, or the status of an error
        self.volumes: list[Json] = []  # of all nodes
        self.nodes: list[Json] = [
            {
                "ID": "node1",
                "Version": {"Index": 5},
                "Spec": {"Role": "manager", "Availability": "active", "Labels": {}},
                "Description": {"Hostname": "alpha", "Engine": {"EngineVersion": "20.10"}},
                "Status": {"State": "ready"},
                "ManagerStatus": {"Leader": True, "Reachability": "reachable"},
            }
        ]
        self.cluster: Json = {
            "ID": "c1",
            "Version": {"Index": 1},
            "Spec": {"Name": "default"},
            "JoinTokens": {"Worker": "SWMTKN-1-w", "Manager": "SWMTKN-1-m"},
        }
        self.managers = 1
        self.has_page = True
        self.kept: Any = None  # what the last manager leaves behind
        self.components: list[Json] = []  # of the server's version
        self.release = "20.10.24"
        self.headers: dict[str, str] = {}  # further ones of each response
        self.api_version = "1.41"  # the newest that is served
        self.requests: list[str] = []
        self.connections = 0
        self.filters: list[dict[str, list[str]]] = []  # of lists, as asked for
        self.bodies: list[Json] = []
        self.warnings: list[str] = []
        self.out_of_sequence_once = False
        self.refusal = ""  # why the cluster is not shown
        self.digests: dict[str, str] = {}  # what the registry has, "" if it is unavailable;
        # "IMAGE for STACK" what was pushed to the cluster for a stack
        self.pushers: dict[str, str] = {}  # who has pushed images to the cluster, by digest
        self.images: dict[str, list[str]] = {}  # what the engine has, with its digests
        self.has_containerd_store = False
        self.pulls: list[str] = []  # repositories from which that store knows its images to be
        self.logins: list[tuple[str, str]] = []  # path and X-Registry-Auth of what had one
        self.outcome: Callable[[Json], Json] = lambda spec: {"State": "running"}
        self.is_swarm = False
        self.can_try = True  # false for read-only access
        self.deployments: list[Json] = []  # the bodies of the requests
        self.revisions: dict[str, int] = {}  # by stack
        self.leases: dict[str, str] = {}  # tokens by stack
        self._count = 0

    # what tests look at

    def url(self, directory: Path) -> str:
        return f"unix://{directory / 'engine.sock'}"

    # answers

    def answer(self, method: str, path: str, query: dict[str, str], body: Json) -> Any:
        if (spoken := re.match(r"/v([0-9.]+)", path)) and spoken[1] > self.api_version:
            raise Failure(400, f"client version {spoken[1]} is too new")
        path = re.sub(r"^/v[0-9.]+", "", path)
        filters = {name: list(one) for name, one in json.loads(query.get("filters", "{}")).items()}
        if "filters" in query:
            self.filters.append(filters)
        is_pull = path.endswith("/pull")
        if method != "GET" and not path.startswith("/stacks") and not is_pull:
            self.requests.append(f"{method} {path}")
            self.bodies.append(body)
        match method, path.strip("/").split("/"):
            case "GET", ["_ping"]:
                return None
            case _, ["stacks", stack, *rest] if not self.is_swarm and rest != ["logs"]:
                return self._of_stack(method, stack, rest, query, body)
            case "GET", ["version"]:
                shown = {"Version": self.release, "ApiVersion": self.api_version}
                return {**shown, "Components": self.components}
            case "GET", ["info"]:
                store = [["driver-type", "io.containerd.snapshotter.v1"]]
                return {"DriverStatus": store if self.has_containerd_store else None,
                        "Swarm": {"NodeID": "node1", "NodeAddr": "10.0.0.1", "ControlAvailable": True, "Managers": self.managers,
                                  "RemoteManagers": [{"NodeID": "node1", "Addr": "10.0.0.1:2377"}]}}  # fmt: skip
            case "GET", ["distribution", *name, "json"]:
                image = "/".join(name)
                digest = self.digests.get(image, "sha256:" + "a" * 64)
                digest = self.digests.get(f"{image} for {query.get('stack')}", digest)
                if not digest:
                    raise Failure(500, "connection refused")
                platform = {"architecture": "amd64", "os": "linux"}
                return {"Descriptor": {"digest": digest}, "Platforms": [platform]}
            case "GET", ["stackyard", "volumes"] if not self.is_swarm:
                return {"Volumes": self.volumes}
            case "PUT", ["stackyard", "project-paths", _] if not self.is_swarm:
                return None
            case "GET", ["stackyard", "images", "blobs", digest] if self.pushers:
                who = self.pushers.get(digest)
                return {"Received": 0, "Complete": False, **({"PushedBy": who} if who else {})}
            case "GET", ["images", *name, "json"]:
                if "/".join(name) not in self.images:
                    raise Failure(404, f"No such image: {'/'.join(name)}")
                pulls = [{"Repository": name} for name in self.pulls]
                return {
                    "RepoDigests": self.images["/".join(name)],
                    **({"Identity": {"Pull": pulls}} if pulls else {}),
                }
            case "GET", ["containers", name, "json"] if name in self.mounts:
                if isinstance(mounts := self.mounts[name], int):
                    raise Failure(mounts, f"no access to {name}")
                return {"Mounts": mounts}
            case "GET", ["services"]:
                return [
                    self._with_status(one)
                    for one in self.services.values()
                    if _labelled(one["Spec"], filters)
                ]
            case "GET", ["stackyard", "wait"] if not self.is_swarm:
                return self._verdict(query)
            case "GET", ["services", name]:
                return self._service(name)
            case "POST", ["services", "create"]:
                return self._create_service(body)
            case "POST", ["services", name, "update"]:
                if query.get("rollback") == "previous":
                    body = self.previous[self._service(name)["ID"]]
                answer = self._update_service(name, int(query["version"]), body)
                if query.get("rollback") == "previous":
                    update = {"State": "rollback_completed", "StartedAt": query["version"]}
                    self._service(name)["UpdateStatus"] = update
                return answer
            case "DELETE", ["services", name]:
                found = self._service(name)
                del self.services[found["ID"]]
                self.tasks = [task for task in self.tasks if task["ServiceID"] != found["ID"]]
                return None
            case "GET", ["tasks"]:
                return [task for task in self.tasks if self._fits(task, filters)]
            case "GET", ["networks"]:
                return [one for one in self.networks.values() if _labelled(one, filters)]
            case "GET", ["networks", name]:
                return self._network(name)
            case "POST", ["networks", "create"]:
                identifier = self._new_id("n")
                self.networks[identifier] = {**body, "Id": identifier, "Scope": "swarm"}
                return {"Id": identifier, "Warning": ""}
            case "DELETE", ["networks", name]:
                del self.networks[self._network(name)["Id"]]
                return None
            case "GET", ["secrets" | "configs" as kind]:
                return [_shown(kind, o) for o in self.files[kind] if _labelled(o["Spec"], filters)]
            case "GET", ["secrets" | "configs" as kind, name]:
                return _shown(kind, self._file(kind, name))
            case "POST", ["secrets" | "configs" as kind, "create"]:
                made = {"ID": self._new_id(kind[0]), "Version": {"Index": 3}, "Spec": body}
                self.files[kind].append(made)
                return {"ID": made["ID"]}
            case "POST", ["secrets" | "configs" as kind, name, "update"]:
                return self._update_file(self._file(kind, name), int(query["version"]), body)
            case "DELETE", ["secrets" | "configs" as kind, name]:
                self.files[kind].remove(self._file(kind, name))
                return None
            case "GET", ["stacks" | "services" | "tasks" as kind, name, "logs"]:
                self.log_queries.append({**query, "of": f"{kind}/{name}"})
                if name in self.quiet:
                    self.quiet[name].wait()
                return self.log
            case "GET", ["stackyard", "logs"]:
                self.log_queries.append(query)
                return self.search
            case "GET", ["tasks", name]:
                for task in self.tasks:
                    if task["ID"] == name:
                        return task
                raise Failure(404, f"task {name} not found")
            case "GET", ["nodes"]:
                return self.nodes
            case "GET", ["nodes", name]:
                return self._node(name)
            case "DELETE", ["nodes", name]:
                self.nodes.remove(self._node(name))
                return None
            case "POST", ["nodes", name, "update"]:
                node = self._node(name)
                if int(query["version"]) != node["Version"]["Index"]:
                    raise Failure(500, "rpc error: code = Unknown desc = update out of sequence")
                node["Spec"], node["Version"] = body, {"Index": node["Version"]["Index"] + 1}
                return None
            case "GET", ["swarm"]:
                if self.refusal:
                    raise Failure(503, self.refusal)
                return self.cluster
            case "GET", ["stackyard", "audit"] if self.audit is not None:
                self.log_queries.append(query)
                return self.audit
            case "POST", ["stackyard", "tokens", "create"]:
                return {"Token": f"stk_{body['Name']}"}
            case "GET", ["stackyard", "networks", name, "counters"]:
                return self.counters[name]
            case "POST", ["stackyard", "diagnosis"]:
                return self.findings
            case "GET", ["ui", "session"] if self.has_page:
                return {"Name": "user me"}
            case "POST", ["containers", name, "exec"]:
                raise Failure(404, f"No such container: {name}")
            case _, ["containers", name, "archive"]:
                raise Failure(404, f"No such container: {name}")
            case "POST", ["swarm", "init"]:
                return "node1"
            case "POST", ["swarm", "join"]:
                if body["JoinToken"] != "SWMTKN-1-w":
                    raise Failure(500, "invalid join token")
                return None
            case "POST", ["swarm", "leave"]:
                if query.get("force") != "1":
                    raise Failure(503, "this is the last manager")
                return self.kept
            case "POST", ["swarm", "update"]:
                if query.get("rotateWorkerToken") == "true":
                    self.cluster["JoinTokens"]["Worker"] = "SWMTKN-1-new"
                if int(query["version"]) != self.cluster["Version"]["Index"]:
                    raise Failure(500, "rpc error: code = Unknown desc = update out of sequence")
                self.cluster["Spec"] = body
                return None
        raise Failure(404, "page not found")

    def _of_stack(
        self, method: str, stack: str, rest: list[str], query: dict[str, str], body: Json
    ) -> Any:
        match method, rest:
            case "GET", [] if "try" in query:
                return {"CanTry": self.can_try}
            case "GET", [] if "images" in query:
                return {}
            case "GET", []:
                label = {"label": [f"com.docker.stack.namespace={stack}"]}
                specs = [one["Spec"] for one in self.services.values()]
                names = [spec["Name"] for spec in specs if _labelled(spec, label)]
                if not names and stack not in self.revisions:
                    raise Failure(404, f"stack {stack} not found")
                return {"Name": stack, "Revision": self.revisions.get(stack, 0), "Services": names}
            case "GET", ["revisions"]:
                return []
            case "POST", ["try"]:
                return {"Refusals": [], "Warnings": []}
            case "POST", ["lease"]:
                token = body["Token"]
                if self.leases.setdefault(stack, token) != token:
                    raise Failure(409, f"stack {stack} is being deployed by somebody else")
                return {"Token": token}
            case "DELETE", ["lease"]:
                if self.leases.get(stack) == query.get("token"):
                    del self.leases[stack]
                return None
            case "POST", ["deploy"]:
                return self._deploy(stack, body)
            case "POST", ["remove"]:
                for kind, ids in body.items():
                    for identifier in ids:
                        self.answer("DELETE", f"/{kind.lower()}/{identifier}", {}, {})
                return None
        raise Failure(404, f"stack {stack} has no {'/'.join(rest)}")

    def _deploy(self, stack: str, body: Json) -> Json:
        self.deployments.append(body)
        for identifier in body.get("Remove", ()):
            self.answer("DELETE", f"/services/{identifier}", {}, {})
        for kind in ("Networks", "Secrets", "Configs"):
            for spec in body.get(kind, ()):
                self.answer("POST", f"/{kind.lower()}/create", {}, spec)
        ids = []
        for service in body.get("Services", ()):
            spec = self._with_file_ids(service["Spec"])
            path = f"/services/{service['ID']}/update" if "ID" in service else "/services/create"
            if service["RegistryAuth"]:
                self.logins.append((f"/v{self.api_version}{path}", service["RegistryAuth"]))
            self.answer("POST", path, {"version": service.get("Version", "")}, spec)
            ids.append(self._service(spec["Name"])["ID"])
        former = self.revisions.get(stack, 0)
        self.revisions[stack] = former + 1
        revisions = {"Revision": former + 1, "FormerRevision": former}
        return {"Services": ids, "Warnings": self.warnings, **revisions}

    def _with_file_ids(self, spec: Json) -> Json:
        spec = json.loads(json.dumps(spec))
        for kind in ("Secret", "Config"):
            for reference in spec["TaskTemplate"]["ContainerSpec"].get(f"{kind}s", ()):
                found = self._file(f"{kind.lower()}s", reference[f"{kind}Name"])
                reference[f"{kind}ID"] = found["ID"]
        return spec

    def _new_id(self, kind: str) -> str:
        self._count += 1
        return f"{kind}{self._count}"

    def _service(self, name: str) -> Json:
        for one in self.services.values():
            if name in (one["ID"], one["Spec"]["Name"]):
                return one
        raise Failure(404, f"service {name} not found")

    def _file(self, kind: str, name: str) -> Json:
        for one in self.files[kind]:
            if name in (one["ID"], one["Spec"]["Name"]):
                return one
        raise Failure(404, f"{kind[:-1]} {name} not found")

    def _update_file(self, found: Json, version: int, body: Json) -> None:
        if self.out_of_sequence_once:
            self.out_of_sequence_once = False
            found["Version"] = {"Index": found["Version"]["Index"] + 1}
        if body.get("Data") not in (None, found["Spec"]["Data"]):
            raise Failure(400, "only updates to Labels are allowed")
        if version != found["Version"]["Index"]:
            raise Failure(500, "update out of sequence")
        found["Spec"] = {**found["Spec"], "Labels": body["Labels"]}

    def _network(self, name: str) -> Json:
        for one in self.networks.values():
            if name in (one["Id"], one["Name"]):
                return one
        raise Failure(404, f"network {name} not found")

    def _node(self, name: str) -> Json:
        found = [one for one in self.nodes if name in (one["ID"], one["Description"]["Hostname"])]
        if len(found) > 1:
            raise Failure(400, f"node {name} is ambiguous ({len(found)} matches found)")
        if not found:
            raise Failure(404, f"node {name} not found")
        return found[0]

    def _create_service(self, spec: Json) -> Json:
        if any(one["Spec"]["Name"] == spec["Name"] for one in self.services.values()):
            raise Failure(409, f"rpc error: code = AlreadyExists desc = name {spec['Name']} exists")
        identifier = self._new_id("s")
        self.services[identifier] = {
            "ID": identifier, "Version": {"Index": 10}, "Spec": self._stored(spec),
        }  # fmt: skip
        self._start(identifier, spec)
        return {"ID": identifier, "Warnings": self.warnings or None}

    def _update_service(self, name: str, version: int, spec: Json) -> Json:
        found = self._service(name)
        if self.out_of_sequence_once:
            self.out_of_sequence_once = False
            found["Version"] = {"Index": found["Version"]["Index"] + 1}
        if version != found["Version"]["Index"]:
            raise Failure(500, "rpc error: code = Unknown desc = update out of sequence")
        self.previous[found["ID"]] = found["Spec"]
        found["Spec"], found["Version"] = self._stored(spec), {"Index": version + 1}
        for task in self.tasks:
            if task["ServiceID"] == found["ID"]:
                task["old"], task["DesiredState"], task["Status"] = (
                    True,
                    "shutdown",
                    {"State": "shutdown"},
                )
        self._start(found["ID"], spec)
        return {"Warnings": self.warnings or None}

    def _stored(self, spec: Json) -> Json:
        """A spec with what a real server adds."""
        spec = json.loads(json.dumps(spec))
        template = spec["TaskTemplate"]
        template["Runtime"] = "container"
        template["ContainerSpec"]["Isolation"] = "default"
        template["ContainerSpec"].pop("Privileges", None)
        for attachment in template.get("Networks", []):
            attachment["Target"] = self._network(attachment["Target"])["Id"]
        if "Replicated" in spec["Mode"]:
            spec["Mode"]["Replicated"].setdefault("Replicas", 1)
        return spec

    def _start(self, service_id: str, spec: Json) -> None:
        replicated = spec["Mode"].get("Replicated")
        count = 1 if replicated is None else replicated.get("Replicas", 1)
        for slot in range(1, count + 1):
            self.tasks.append(
                {
                    "ID": self._new_id("t"),
                    "ServiceID": service_id,
                    "Slot": slot,
                    "NodeID": "node1",
                    "Spec": spec["TaskTemplate"],
                    "Status": self.outcome(spec),
                    "DesiredState": "running",
                    "CreatedAt": f"2026-01-01T00:00:0{self._count % 10}Z",
                }
            )

    def _with_status(self, service: Json) -> Json:
        tasks = [
            task
            for task in self.tasks
            if task["ServiceID"] == service["ID"] and not task.get("old")
        ]
        running = sum(1 for task in tasks if task["Status"]["State"] == "running")
        done = sum(task["Status"]["State"] in ("running", "complete") for task in tasks)
        condition = {"Phase": "running" if done == len(tasks) else "starting", "Running": done, "Wanted": len(tasks),
                     "Former": 0, "IsJob": False, "WaitsFor": "", "Wait": 0, "Warnings": []}  # fmt: skip
        for status in (task["Status"] for task in tasks if "Err" in task["Status"]):
            condition["Phase"] = (
                "failed" if status["State"] in ("failed", "rejected") else "waiting"
            )
            texts = {
                "Text": status["Err"],
                "Explanation": status["Err"],
                "NextStep": "",
                "Remedy": "",
            }
            condition["Reason"] = {"Code": "waiting", **texts}
        counts = {"RunningTasks": running, "DesiredTasks": len(tasks)}
        return {"Condition": condition, **service, "ServiceStatus": counts}

    def _verdict(self, query: dict[str, str]) -> Json:
        """Fail for a task with an error, and time out at once for any other that does not run."""
        ids = query.get("services", "").split(",")
        services = [self._with_status(self.services[key]) for key in ids if key in self.services]
        services.sort(key=lambda service: service["Spec"]["Name"])
        verdict: Json = {"State": "succeeded"}
        for task in self.tasks:
            status = task["Status"]
            is_well = task.get("old") or status["State"] in ("running", "complete")
            if task["ServiceID"] in ids and not is_well:
                name = self.services[task["ServiceID"]]["Spec"]["Name"]
                failure = "unschedulable" if status["State"] == "pending" else "failed"
                verdict = {"State": "failed", "Failure": failure if "Err" in status else "timed out",
                           "Reason": f"{name}: {status.get('Err', 'not running')}", "Task": task["ID"]}  # fmt: skip
        return {"Began": 1, "Since": 1, "Services": services, "Verdict": verdict}

    def _fits(self, task: Json, filters: dict[str, list[str]]) -> bool:
        if "id" in filters and task["ID"] not in filters["id"]:
            return False
        service = self.services.get(task["ServiceID"])
        names = {task["ServiceID"], service["Spec"]["Name"] if service else ""}
        if "service" in filters and names.isdisjoint(filters["service"]):
            return False
        if "_up-to-date" in filters and task.get("old"):
            return False
        return "label" not in filters or (
            service is not None and _labelled(service["Spec"], filters)
        )


def _shown(kind: str, item: Json) -> Json:
    """A secret without its data, as the API shows it."""
    spec = {
        name: value for name, value in item["Spec"].items() if (kind, name) != ("secrets", "Data")
    }
    return {**item, "Spec": spec}


def _labelled(item: Json, filters: dict[str, list[str]]) -> bool:
    labels = item.get("Labels") or {}
    wanted = (text.partition("=") for text in filters.get("label", []))
    return all(
        name in labels and (not is_pair or labels[name] == value) for name, is_pair, value in wanted
    )


@contextmanager
def serving(engine: EngineServer, directory: Path) -> Iterator[str]:
    """Serve on a socket in `directory`; gives the value for -H."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            self._handle()

        def do_POST(self) -> None:
            self._handle()

        def do_DELETE(self) -> None:
            self._handle()

        def do_HEAD(self) -> None:
            self._handle()

        def do_PUT(self) -> None:
            self.close_connection = True  # the body comes in chunks, which are not read
            self._handle()

        def date_time_string(self, timestamp: float | None = None) -> str:
            return super().date_time_string(engine.clock() if engine.clock else timestamp)

        def _handle(self) -> None:
            parts = urlsplit(self.path)
            query = {name: values[-1] for name, values in parse_qs(parts.query).items()}
            data = self.rfile.read(int(self.headers.get("Content-Length") or 0))
            if login := self.headers.get("X-Registry-Auth"):
                engine.logins.append((parts.path, login))
            status = 200
            try:
                found = engine.answer(self.command, parts.path, query, json.loads(data or b"{}"))
            except Failure as failure:
                status, found = failure.status, {"message": failure.message, **failure.members}
            body = b"" if found is None else found
            if not isinstance(body, bytes):
                body = json.dumps(found).encode()
            self.send_response(status)
            self.send_header("Api-Version", engine.api_version)
            for name, value in engine.headers.items():
                self.send_header(name, value)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            if (
                body and self.command != "HEAD"
            ):  # even an empty write fails when the client has its answer and is gone
                self.wfile.write(body)

        def log_message(self, *_: Any) -> None:
            pass

    class Server(ThreadingMixIn, UnixStreamServer):
        daemon_threads = True

        def get_request(self) -> Any:
            connection, _ = super().get_request()
            engine.connections += 1
            return connection, ("client", 0)

        def handle_error(self, request: Any, client_address: Any) -> None:
            if not isinstance(sys.exception(), BrokenPipeError):  # a client may go early
                super().handle_error(request, client_address)

    path = directory / "engine.sock"
    with Server(str(path), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"unix://{path}"
        finally:
            server.shutdown()
            thread.join()
