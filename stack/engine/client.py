"""The client of the Engine API, with one method per API call.

Every method may raise the errors of `stack.errors`: EngineError for an error response, and
EngineUnreachable if there is no response. A Docker Engine answers the calls that only `stackd` has
with NotFound. An update raises OutOfSequence if its `version` is not the current one.

The lease of a stack is its deployment lock, which expires unless its holder renews it.
"""

import json
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import quote
lazy import base64

from stack.engine.connection import Connection
from stack.engine.endpoint import GET_A_CLUSTER
from stack.engine.messages import error_of
from stack.engine.payloads import FileKind, Json, Named, Network, Node, Service, Task
from stack.engine_api import well_known
from stack.engine_api.docker_phrases import PAGE_NOT_FOUND
from stack.errors import EngineError, NotFound, NotStackd, OutOfSequence, StackError
lazy from stack.engine.containers import Containers
lazy from stack.engine.log_lines import LogLine, log_lines  # few commands need its msgspec

Filters = Mapping[str, str | Sequence[str]]
"""Maps filter names to a value, or to several of which one must match."""

_BLOB_TIMEOUT_S = 60.0
"""A manager that sends nothing of a blob for so long has stalled."""

_REPORTS_TIMEOUT_S = 5.0
"""A stream of reports that is silent for so long may come from a leader that hangs. Another request
reaches its successor, before the command's lease has expired."""

CANNOT_JUDGE: Final = (
    "this command needs a manager of release 0.8.0 or later, which judges whether services run:"
    " run `stack cluster upgrade`, or use the client of the server's release"
)

_INSTEAD_OF_SWARM: Final = (
    "For a Docker Swarm there, use `docker stack deploy` and Docker's other commands. To move its"
    ' stacks to Stackyard, use `stack import`: see "Coming from Docker Swarm" in the'
    " manual.\n"
    f"If you have no cluster yet, {GET_A_CLUSTER}."
)


class EngineClient(Connection):
    """One method per API call. Arguments accept a name or an ID."""

    _can_repeat = False  # the leader recognizes a repeated deployment, as its lease has said

    def use_lease(self, token: str) -> None:
        """Attach the lease header to every request; "" removes it."""
        self.default_headers = {well_known.LEASE_HEADER: token} if token else {}

    @property
    def containers(self) -> Containers:
        """The containers of tasks."""
        return Containers(self)

    # services and tasks

    def services(
        self, filters: Filters | None = None, *, status: bool = False, conditions: bool = False
    ) -> list[Service]:
        """List services; with `status` they have counts of tasks, and so for `conditions`."""
        flags = {"status": status, "conditions": conditions}
        return self._list("/services", filters, **{key: "true" for key in flags if flags[key]})

    def stack_services(self, stack: str) -> list[Service]:
        return self.services({"label": f"{well_known.NAMESPACE_LABEL}={stack}"})

    def judge_wait(self, query: Json) -> Json:
        """Return the conditions of some services, and the verdict of a wait for them."""
        try:
            return self.request("GET", "/stackyard/wait", query)
        except NotFound as error:
            raise NotFound(error.status, CANNOT_JUDGE) from None

    def follow_wait(self, query: Json, tick: Callable[[], None]) -> Iterator[Json]:
        """Iterate over the changes of what `judge_wait` returns; see `_reports`."""
        try:
            yield from self._reports("/stackyard/wait", query, tick)
        except NotFound as error:
            raise NotFound(error.status, CANNOT_JUDGE) from None

    def service(self, name: str) -> Service:
        return self.request("GET", f"/services/{quote(name, safe='')}")

    def create_service(self, spec: Json, login: str = "") -> tuple[str, list[str]]:
        """Create a service; returns its ID and the server's warnings.

        `login` is the encoded registry login with which the nodes pull the image.
        """
        response = self.request("POST", "/services/create", body=spec, headers=_login_header(login))
        return response["ID"], _warnings(response)

    def update_service(
        self,
        service_id: str,
        version: int,
        spec: Json,
        login: str = "",
        *,
        rollback: str | None = None,
        timeout_s: int | None = None,
        is_repeatable: bool = False,
    ) -> list[str]:
        """Replace a service's spec, or with `rollback` "previous" restore the previous one.

        Returns the server's warnings.  Without `login` the service keeps its registry login.
        After `timeout_s` the leader applies the failure action if a domain does not answer.
        """
        path = f"/services/{quote(service_id, safe='')}/update"
        query = {"version": version, "rollback": rollback, "timeout": timeout_s}
        headers = _login_header(login)
        return _warnings(
            self.request("POST", path, query, spec, headers, is_repeatable=is_repeatable)
        )

    def remove_service(self, name: str) -> None:
        self.request("DELETE", f"/services/{quote(name, safe='')}")

    def tasks(self, filters: Filters | None = None) -> list[Task]:
        return self._list("/tasks", filters)

    def task(self, name: str) -> Task:
        return self.request("GET", f"/tasks/{quote(name, safe='')}")

    def logs(
        self,
        place: str,
        query: Mapping[str, object],
        *,
        framed: bool,
        timestamps: bool,
        timeout_s: float | None = None,
    ) -> Iterator[list[LogLine]]:
        """Iterate over a log, as many lines at a time as have arrived.

        Args:
            place: "stacks/NAME", "services/ID" or "tasks/ID".
            query: the parameters, including ``details``.
            framed: whether the log has frames, which those of terminals do not have.
            timestamps: whether ``timestamps`` is among the parameters.
            timeout_s: timeout for the next bytes; None for no limit.
        """
        chunks = self.stream(f"/{place}/logs", query, timeout_s=timeout_s)
        return log_lines(chunks, framed=framed, timestamps=timestamps)

    def distribution(
        self,
        image: str,
        login: str = "",
        stack: str = "",
        *,
        is_built: bool = False,
        is_for_run: bool = False,
        is_pushed: bool = False,
    ) -> Json:
        """Return what the cluster knows of an image for a stack, or else the image's registry.

        `is_built` says that the stack's files can build the image. With `is_pushed` stackd asks no
        registry.

        Raises:
            EngineError: the registry rejected the request, or does not respond.
        """
        path = f"/distribution/{quote(image, safe='/:@')}/json"
        query = {
            "stack": stack or None,
            "built": 1 if is_built else None,
            "run": 1 if is_for_run else None,
            "pushed": 1 if is_pushed else None,
        }
        return self.request("GET", path, query, headers=_login_header(login))

    def distributions(
        self,
        images: Mapping[str, bool],
        login: str,
        stack: str,
        *,
        is_for_run: bool,
        is_pushed: bool,
    ) -> dict[str, Json | StackError]:
        """Return the `distribution` of several images, or its error; the values are `is_built`."""
        query = {
            "images": dict(images),
            "stack": stack or None,
            "run": 1 if is_for_run else None,
            "pushed": 1 if is_pushed else None,
        }
        shown = self.request("GET", "/stackyard/digests", query, headers=_login_header(login))
        results: dict[str, Json | StackError] = {}
        for image, result in shown.items():
            if result["Status"] == HTTPStatus.OK:
                results[image] = json.loads(result["Content"])
            else:
                results[image] = error_of(result["Status"], result["Content"].encode())
        return results

    def image(self, name: str) -> Json:
        """Return a local image of the manager's engine."""
        return self.request("GET", f"/images/{quote(name, safe='/:@')}/json", newest=True)

    # images that the cluster keeps

    def pushed_images(self, *, with_paths: bool = False) -> list[Json]:
        return self._list("/stackyard/images", all=1 if with_paths else None)

    def pushed_blob(self, digest: str, image: str = "", push: str = "") -> Json:
        """Return how much of an image's blob the server has: Received (bytes) and Complete.

        If it is the manifest of an image, PushedBy names who has pushed that last.

        Raises:
            EngineError: the deploy token may not push an image of that name.
        """
        query = {"name": image or None, "push": push or None}
        return self.request("GET", f"/stackyard/images/blobs/{digest}", query)

    def pushed_image(self, digest: str) -> Json:
        """Return whether the server has all blobs of an image (Complete), and if it IsPushed.

        Inputs are those of its last build, or "". Only servers with `read_blob` send that member.
        """
        return self.request("GET", f"/stackyard/images/blobs/{digest}", {"whole": "true"})

    def read_blob(self, digest: str, image: str) -> Iterator[bytes]:
        """Iterate over a blob, which may be a part of the pushed image with the digest `image`."""
        path = f"/stackyard/images/blobs/{digest}/content"
        return self.stream(path, {"image": image}, timeout_s=_BLOB_TIMEOUT_S)

    def small_blob(self, digest: str, image: str) -> bytes:
        """Return what `read_blob` yields, with a request that can be read ahead."""
        return self.request("GET", f"/stackyard/images/blobs/{digest}/content", {"image": image})

    def push_blob(self, digest: str, offset: int, size: int, data: bytes, push: str) -> Json:
        """Send a part of a blob; `push` is the push's ID. Returns the same as `pushed_blob`."""
        query = {"offset": offset, "size": size, "push": push}
        return self.request(
            "POST", f"/stackyard/images/blobs/{digest}", query, data, is_repeatable=True
        )

    def push_image(self, name: str, digest: str, stack: str = "", inputs: str = "") -> Json:
        """Name an image whose blobs were sent, and have the managers copy it.

        `stack` is the stack for which the image was built, "" for an explicit push. `inputs` is the
        digest of what it was built from, if that is known.

        Returns:
            The image, and the numbers of Managers, of complete Copies, and of Pending copies.
        """
        request = {"Name": name, "Digest": digest}
        query = {"stack": stack or None, "inputs": inputs or None}
        return self.request("POST", "/stackyard/images/push", query, request, is_repeatable=True)

    def node_images(self) -> list[Json]:
        """Return the number of images on each node, and of those that a prune would remove."""
        return self._list("/stackyard/images/nodes")

    def prune_images(self) -> Json:
        """Remove the images that nothing uses from managers and nodes; returns what was removed."""
        return self.request("POST", "/stackyard/images/prune")

    # networks, secrets, configs

    def networks(self, filters: Filters | None = None) -> list[Network]:
        return self._list("/networks", filters)

    def network(
        self, name: str, *, scope: str | None = None, verbose: bool = False
    ) -> Network | None:
        """Return a network, or None if it does not exist.

        Scope "swarm" excludes the networks of single nodes.  With `verbose` the network has
        Services with their tasks, and Peers.
        """
        query = {"scope": scope, "verbose": "true" if verbose else None}
        try:
            return self.request("GET", f"/networks/{quote(name, safe='')}", query)
        except NotFound:
            return None

    def create_network(self, request: Json) -> tuple[str, list[str]]:
        """Create a network; returns its ID and the server's warnings."""
        response = self.request("POST", "/networks/create", body=request)
        warnings = [response["Warning"]] if response.get("Warning") else []
        return response["Id"], warnings

    def remove_network(self, network_id: str) -> None:
        self.request("DELETE", f"/networks/{quote(network_id, safe='')}")

    def files(self, kind: FileKind, filters: Filters | None = None) -> list[Named]:
        """List secrets, without their data, or configs."""
        return self._list(f"/{kind}s", filters)

    def file(self, kind: FileKind, name: str) -> Named:
        """Return a secret, without its data, or a config."""
        return self.request("GET", f"/{kind}s/{quote(name, safe='')}")

    def create_file(self, kind: FileKind, request: Json) -> str:
        """Create a secret or config; returns its ID."""
        return self.request("POST", f"/{kind}s/create", body=request)["ID"]

    def update_file(
        self,
        kind: FileKind,
        object_id: str,
        version: int,
        request: Json,
        *,
        is_repeatable: bool = False,
    ) -> None:
        """Replace the labels of a secret or config; the server refuses other changes."""
        path = f"/{kind}s/{quote(object_id, safe='')}/update"
        self.request("POST", path, {"version": version}, request, is_repeatable=is_repeatable)

    def remove_file(self, kind: FileKind, object_id: str) -> None:
        """Remove a secret or config that nothing uses."""
        self.request("DELETE", f"/{kind}s/{quote(object_id, safe='')}")

    # stacks

    def previews(self) -> dict[str, Json]:
        """Return the member ``Preview`` of each stack that has one; Docker Swarm has none."""
        try:
            stacks = self._list("/stacks")
        except NotFound:
            return {}
        return {one["Name"]: one["Preview"] for one in stacks if "Preview" in one}

    def stack(self, stack: str) -> Json:
        """Return a stack: its revision, services, lease and last rollout."""
        return self._of_stack("GET", stack)

    def follow_rollout(self, stack: str, query: Json, tick: Callable[[], None]) -> Iterator[Json]:
        """Iterate over the changes of a stack's last rollout and its services; see `_reports`."""
        return self._reports(f"/stacks/{quote(stack, safe='')}/rollout", query, tick)

    def stack_images(self, stack: str, data_from: str = "") -> Json:
        """Return a stack's Databases, DataImages and ProfileImages."""
        query = {"images": "true"}
        if data_from:
            query["data-from"] = data_from
        return self._of_stack("GET", stack, "", query)

    def stack_history(self, stack: str) -> list[Json]:
        """List the revisions of a stack, newest first."""
        return self._of_stack("GET", stack, "/revisions") or []

    def stack_revision(self, stack: str, number: int) -> Json:
        """Return a revision with the specs of its services."""
        return self._of_stack("GET", stack, f"/revisions/{number}")

    def deploy_stack(self, stack: str, request: Json) -> Json:
        """Create and update the objects of a stack in one transaction.

        Returns:
            The services, the revision and the server's warnings.

        Raises:
            OutOfSequence: a service has changed.
            Conflict: another client is deploying the stack, or a name is in use.
        """
        return self._change_once(stack, "/deploy", request)

    def try_stack(self, stack: str, request: Json, *, checks_images: bool = False) -> Json | None:
        """Return what `deploy_stack` would refuse and warn of; None with read-only access.

        Raises:
            EngineError: with `checks_images`, the deploy token may not run one of the images.
        """
        if self.hides_values(stack):
            return None
        return self.send_trial(stack, request, checks_images=checks_images)

    def send_trial(self, stack: str, request: Json, *, checks_images: bool) -> Json:
        """Like `try_stack`, for a client that may deploy."""
        query = {"nodes": "true", "images": "true" if checks_images else None}
        return self._of_stack("POST", stack, "/try", query, request, changes_nothing=True)

    def hides_values(self, stack: str) -> bool:
        """Whether this client's access is read-only, so that it gets placeholders for values."""
        try:
            return self._of_stack("GET", stack, "", {"try": "true"}).get("CanTry") is False
        except NotFound:  # `stack import` also reads a Docker Swarm
            return False

    def check_sees_values(self, stack: str, purpose: str) -> None:
        """Raise `StackError` if the server `hides_values`; `purpose` follows "cannot"."""
        if self.hides_values(stack):
            raise StackError(
                f"cannot {purpose} with read-only access, which shows no values of variables, no"
                " commands and no contents of files: ask somebody who may deploy it"
            )

    def keep_preview(self, stack: str, request: Json) -> Json:
        """Begin a preview, or move its expiry; returns the stack's member ``Preview``."""
        return self._of_stack("POST", stack, "/preview", body=request)

    def remove_preview(self, stack: str) -> None:
        """Have the cluster begin to remove a preview with all its data."""
        self._of_stack("DELETE", stack, "/preview", is_repeatable=False)

    def roll_back_stack(self, stack: str, request: Json) -> Json:
        """Roll back a stack to a revision; returns and raises the same as `deploy_stack`."""
        return self._change_once(stack, "/rollback", request)

    def remove_from_stack(self, stack: str, ids: Json, *, prune: bool) -> None:
        """Remove these objects of a stack, all or none; `prune` audits that as a prune."""
        self._of_stack("POST", stack, "/remove", {"prune": "true" if prune else None}, ids)

    def lease_stack(self, stack: str, holder: str, seconds: int, token: str) -> Json:
        """Acquire or renew the lease of a stack, under a random `token`; returns the lease.

        Raises:
            Conflict: another client has the lease.
        """
        request = {"Holder": holder, "Seconds": seconds, "Token": token}
        granted = self._of_stack("POST", stack, "/lease", body=request)
        self._can_repeat = "CanRepeat" in granted
        return granted

    def release_stack(self, stack: str, token: str) -> None:
        """Release the lease of a stack."""
        self._of_stack("DELETE", stack, "/lease", {"token": token})

    def break_lease(self, stack: str) -> None:
        """Release the lease of a stack even if another client has it."""
        self._of_stack("DELETE", stack, "/lease", {"force": "true"}, is_repeatable=False)

    def _change_once(self, stack: str, rest: str, request: Json) -> Json:
        """Send a change that must not take effect twice; under a lease the managers see to that."""
        can_repeat = self._can_repeat and bool(request.get("Lease"))
        query = {"request": os.urandom(16).hex()} if can_repeat else None
        return self._of_stack("POST", stack, rest, query, request, is_repeatable=can_repeat)

    def _of_stack(
        self,
        method: str,
        stack: str,
        rest: str = "",
        query: Json | None = None,
        body: Any = None,
        *,
        is_repeatable: bool = True,
        changes_nothing: bool = False,
    ) -> Any:
        """Send a request to a route of a stack; a server without such routes raises `NotStackd`."""
        path = f"/stacks/{quote(stack, safe='')}{rest}"
        try:
            return self.request(
                method,
                path,
                query,
                body,
                is_repeatable=is_repeatable,
                changes_nothing=changes_nothing,
            )
        except NotFound as error:
            if PAGE_NOT_FOUND not in str(error):
                raise
            text = f"{self.endpoint.url} is a Docker Engine, and this command needs stackd"
            raise NotStackd(error.status, f"{text}\n{_INSTEAD_OF_SWARM}") from None

    # deploy tokens

    def tokens(self) -> list[Json]:
        """List deploy tokens, without the tokens themselves."""
        return self._list("/stackyard/tokens")

    def create_token(self, request: Json) -> Json:
        """Create a deploy token and return it; its text, in "Token", cannot be retrieved later."""
        return self.request("POST", "/stackyard/tokens/create", body=request)

    def rotate_token(self, name: str, request: Json) -> Json:
        """Replace a deploy token and return the new one."""
        path = f"/stackyard/tokens/{quote(name, safe='')}/rotate"
        return self.request("POST", path, body=request)

    def confirm_token(self, name: str) -> None:
        """Enable a disabled deploy token."""
        self.request("POST", f"/stackyard/tokens/{quote(name, safe='')}/confirm")

    def remove_token(self, name: str) -> None:
        self.request("DELETE", f"/stackyard/tokens/{quote(name, safe='')}")

    def audit(self, *, stack: str, since: str, limit: int) -> list[Json]:
        """List entries of the audit log, newest first.

        `stack`, `since` (a Unix time) and `limit` narrow the list, unless they are "" or 0.
        """
        return self._list(
            "/stackyard/audit", stack=stack or None, since=since or None, limit=limit or None
        )

    def dashboard_session(self) -> Json:
        """Return who uses the dashboard with this client's rights."""
        return self.request("GET", "/ui/session", headers={well_known.PAGE_HEADER: "1"})

    # nodes

    def nodes(self, filters: Filters | None = None) -> list[Node]:
        return self._list("/nodes", filters)

    def node(self, name: str) -> Node:
        return self.request("GET", f"/nodes/{quote(name, safe='')}")

    def remove_node(self, node_id: str, *, force: bool) -> None:
        """Remove a node from the cluster; `force` is required if it is not down."""
        query = {"force": "1" if force else None}
        self.request("DELETE", f"/nodes/{quote(node_id, safe='')}", query)

    def update_node(self, node_id: str, version: int, spec: Json) -> None:
        path = f"/nodes/{quote(node_id, safe='')}/update"
        self.request("POST", path, {"version": version}, spec)

    # the cluster

    def is_stackd(self) -> bool:
        """Whether the server is stackd, in a cluster or not, and not a Docker Engine."""
        try:
            self.audit(stack="", since="", limit=1)
        except EngineError as error:  # stackd on a node that is no manager gives other errors
            return not isinstance(error, NotFound)
        return True

    def version(self) -> Json:
        """Return the versions of the engine and its API; ``Components`` may name stackd."""
        return self.request("GET", "/version", newest=True)  # also of a server that is too old

    def info(self) -> Json:
        """Return information about the connected node; ``Swarm`` is about its cluster."""
        return self.request("GET", "/info")

    def init_cluster(self, request: Json) -> str:
        """Initialize a cluster on the connected node; returns its node ID."""
        return self.request("POST", "/swarm/init", body=request)

    def join_cluster(self, request: Json) -> None:
        """Have the connected node join a cluster."""
        self.request("POST", "/swarm/join", body=request)

    def leave_cluster(self, *, force: bool) -> Json:
        """Have the connected node leave its cluster.

        Returns:
            ``Kept`` with the place of the cluster's state, if this was the last manager.
        """
        return self.request("POST", "/swarm/leave", {"force": "1" if force else None}) or {}

    def cluster(self) -> Json:
        """Return the cluster, including its join tokens."""
        return self.request("GET", "/swarm")

    def update_cluster(self, version: int, spec: Json, **rotate: bool) -> None:
        """Replace the cluster's spec; ``rotateWorkerToken=True`` and the like rotate tokens."""
        query = {"version": version, **{name: str(value).lower() for name, value in rotate.items()}}
        self.request("POST", "/swarm/update", query, spec)

    def diagnose(self) -> list[Json]:
        """Run a diagnosis on all nodes; returns the findings."""
        return self.request("POST", "/stackyard/diagnosis")

    def proxy(self, constraints: Sequence[str] = ()) -> Json:
        """Return the state of the reverse proxy, with its routes and their certificates."""
        try:
            return self.request(
                "GET", "/stackyard/entry", query={"on": "\n".join(constraints) or None}
            )
        except NotFound:
            text = f"{self.endpoint} has no reverse proxy: it is Docker, not stackd"
            raise NotFound(HTTPStatus.NOT_FOUND, text) from None

    def network_counters(self, network_id: str) -> Json:
        """Return the statistics of a network by node, and the nodes that did not respond."""
        return self.request("GET", f"/stackyard/networks/{network_id}/counters")

    def usage(self, stack: str = "") -> Json:
        """Return what all nodes and their tasks use, or only the tasks of a stack."""
        return self.request("GET", "/stackyard/usage", {"stack": stack or None})

    # volumes

    def volumes(self, name: str = "", *, sizes: bool = False) -> Json:
        """Return the named volumes of all nodes, and the nodes that do not report theirs.

        With `sizes` the nodes add up the files, which takes a while; of one volume if `name` is
        given.
        """
        query = {"sizes": "1", "name": name or None} if sizes else None
        return self.request("GET", "/stackyard/volumes", query)

    def remove_backups(self, name: str, *, only_stale: bool) -> list[str]:
        """Remove the backups of a volume, or only the stale ones; returns their nodes."""
        path = f"/stackyard/volumes/{quote(name, safe='')}/copies"
        return self.request("DELETE", path, {"old": "1" if only_stale else None})["Nodes"]

    def use_volume(self, name: str, node: str) -> None:
        """Let tasks use a volume on another node, as it is there."""
        self.request("POST", f"/stackyard/volumes/{quote(name, safe='')}/use", {"node": node})

    def move_volume(
        self, name: str, node: str = "", *, source: str = "", no_mirror: bool = False
    ) -> str:
        """Begin to move a volume to a node, by default the best one; returns the job's ID."""
        path = f"/stackyard/volumes/{quote(name, safe='')}/move"
        query = {
            "node": node or None,
            "from": source or None,
            "no-mirror": "1" if no_mirror else None,
        }
        return self.request("POST", path, query)["ID"]

    def load_consequences(self, name: str, node: str = "") -> list[str]:
        """Return what loading an archive into a volume would mean, a sentence each."""
        path = f"/stackyard/volumes/{quote(name, safe='')}/load"
        return self.request("GET", path, {"node": node or None})["Consequences"]

    def start_volume_job(self, name: str, action: str, node: str = "") -> str:
        """Start the job at ``/stackyard/volumes/NAME/ACTION``, such as "load"; returns its ID."""
        path = f"/stackyard/volumes/{quote(name, safe='')}/{action}"
        return self.request("POST", path, {"node": node or None})["ID"]

    def send_volume_data(self, job_id: str, offset: int, data: bytes, *, is_end: bool) -> None:
        """Send a chunk of an archive to a job that loads a volume."""
        path = f"/stackyard/volume-jobs/{quote(job_id, safe='')}/data"
        self.request("POST", path, {"offset": offset, "end": "1" if is_end else None}, data)

    def volume_job(self, job_id: str, seen: int | None = None) -> Json:
        """Return the steps of a job so far, its error, and whether it is done.

        If it has only `seen` steps, the leader may wait some seconds for the next.

        Raises:
            NotFound: the leader has changed since, which ended the job.
        """
        path = f"/stackyard/volume-jobs/{quote(job_id, safe='')}"
        return self.request("GET", path, {"seen": seen})

    def volume_archives(self, names: Sequence[str], query: Mapping[str, object]) -> Iterator[bytes]:
        """Iterate over archives of volumes, one after the other, on a connection of their own."""
        path = f"/stackyard/volumes/{quote(names[0], safe='')}/archive"
        return self.stream(path, {**query, "with": ",".join(names[1:]) or None})

    # managers' keys and backups

    def backup(self, passphrase: str) -> bytes:
        """Return a backup of the cluster, encrypted with the passphrase."""
        return self.request("POST", "/stackyard/backup", body={"Passphrase": passphrase})

    def restore(self, content: bytes, request: Json) -> str:
        """Restore a backup, with the connected node as manager; returns its node ID."""
        header = base64.urlsafe_b64encode(json.dumps(request).encode()).decode()
        headers = {well_known.RESTORE_HEADER: header}
        return self.request("POST", "/stackyard/restore", body=content, headers=headers)

    def unlock_key(self) -> str:
        """Return the key that unlocks managers; "" if autolock is off."""
        return self.request("GET", "/swarm/unlockkey").get("UnlockKey", "")

    def unlock(self, key: str) -> None:
        """Unlock the connected manager."""
        self.request("POST", "/swarm/unlock", body={"UnlockKey": key})

    def _reports(self, path: str, query: Json, tick: Callable[[], None]) -> Iterator[Json]:
        """Iterate over the present report and its changes, for the nanoseconds in ``follow``.

        `tick` is called at least twice a second. The report that ends a wait has no line break, so
        it comes when the connection is free for the requests that follow from it.
        """
        rest = b""
        with ExitStack() as opened:
            ask = partial(self.responding, "GET", path, query, timeout_s=_REPORTS_TIMEOUT_S)
            response = self.repeated(lambda: opened.enter_context(ask()))
            for chunk in response.chunks():
                *lines, rest = (rest + chunk).split(b"\n")
                yield from map(_report, filter(None, lines))
                tick()
        if rest:
            yield _report(rest)

    def _list(self, path: str, filters: Filters | None = None, **query: object) -> list[Any]:
        return self.request("GET", path, {"filters": _filters(filters), **query}) or []


def repeated_if_changed[**P, T](update: Callable[P, T]) -> Callable[P, T]:
    """Make a function that reads and updates an object retry once if the object has changed."""

    def run(*arguments: P.args, **options: P.kwargs) -> T:
        try:
            return update(*arguments, **options)
        except OutOfSequence:
            return update(*arguments, **options)

    return run


def _report(line: bytes) -> Json:
    try:
        return json.loads(line)
    except ValueError as error:
        raise EngineError(HTTPStatus.OK, f"the server sent invalid JSON: {error}") from None


def _filters(filters: Filters | None) -> dict[str, dict[str, bool]] | None:
    if not filters:
        return None
    return {
        name: dict.fromkeys([values] if isinstance(values, str) else values, True)
        for name, values in filters.items()
    }


def _login_header(login: str) -> dict[str, str]:
    return {well_known.REGISTRY_AUTH_HEADER: login} if login else {}


def _warnings(response: Any) -> list[str]:
    return list((response or {}).get("Warnings") or [])
