"""Fetches a replica's image, secrets, configs and read-only files to the server, for `switch`.

The API shows no secret. So the cluster creates a one-off container of each service on the server,
as for ``stack run``, which pulls the image and prepares the files. The container is never started.
"""

import contextlib
import os
import posixpath
import stat
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from stack.console.command_context import print_warnings
from stack.deploy.images.image_digests import short_name
from stack.deploy.waiting.task_status import has_ended, state_of
from stack.engine.client import EngineClient
from stack.engine.local_engine import LocalEngine
from stack.engine.payloads import Json
from stack.engine_api.docker_phrases import NO_SUITABLE_NODE
from stack.engine_api.extensions import label_json
from stack.engine_api.host_paths import is_within, normal_path
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL
from stack.errors import EngineError, StackError
from stack.features.migrate.departure.copies import prepared_place
from stack.features.migrate.departure.plan import MountedFile, StackPlan
from stack.features.migrate.departure.replicas import Replica
from stack.features.migrate.path_copy import run_copy
from stack.translate.json_members import filled, member_at
from stack.translate.object_names import full_image, scoped
from stack.translate.service_to_compose import service_entry

_RUNS: Final = "/stackyard/runs"
_SHORT_ID: Final = slice(len("sha256:"), len("sha256:") + 12)
_FILLS: Final = "/.stackyard-paths"
"""In the one-off container: has the deployed files of the paths whose volumes the server lacks."""


class Deliveries:
    """Fetches for the replicas of one stack; `client` is connected to the server's own node."""

    def __init__(self, client: EngineClient, engine: LocalEngine, plan: StackPlan) -> None:
        self._client = client
        self._engine = engine
        self._plan = plan

    def fetch(self, replica: Replica) -> str:
        """Write the files of a replica into the project's directory, and return its image's name.

        Raises:
            StackError: the cluster cannot create its container on the server.
        """
        running = self._plan.facts.running_container(replica.service, replica.slot)
        running = "" if replica.step else running
        project_files = list(replica.settings.get("project_files", ()))
        files = list(self._plan.files_of(replica))
        for file, of_project in self._sent_paths(replica):
            if self._download(running, file):  # a one-off container has too little room for some
                continue
            if of_project["archive"]:
                project_files.append(of_project)
                files.append(file._replace(target=of_project["target"]))
            else:
                self._place(file).mkdir(exist_ok=True)
        with self._container(replica, project_files) as shown:
            sources = {normal_path(one["Destination"]): one["Source"] for one in shown["Mounts"]}
            for file in files:
                self._write(replica, file, Path(sources[normal_path(file.target)]), running)
            return self._name_image(replica, shown["Image"])

    def _sent_paths(self, replica: Replica) -> Iterator[tuple[MountedFile, Json]]:
        """Yield each mount of a volume of the kind "sent", and a read-only mount of its files."""
        fills = {fill["volume"]: fill for fill in replica.settings.get("volume_fills", ())}
        for number, mount in enumerate(replica.mounts):
            storage = self._plan.storage.get(mount.get("Source", ""))
            if storage is None or storage.kind != "sent":
                continue
            below = "" if storage.is_file else member_at(mount, "VolumeOptions.Subpath") or ""
            place = posixpath.normpath(posixpath.join(storage.place, below))
            of_project = {
                "archive": fills[storage.volume].get("archive", ""),
                "path": storage.path,
                "subpath": below,
                "target": f"{_FILLS}/{number}",
            }
            yield MountedFile("path", mount["Target"], place), of_project

    @contextlib.contextmanager
    def _container(self, replica: Replica, project_files: list[Json]) -> Iterator[Json]:
        """Keep a created container with a replica's image and files, and yield its description."""
        body = {"Services": [{"Spec": self._spec(replica, project_files)}]}
        path = f"{_RUNS}/{self._client.request('POST', _RUNS, body=body)['ID']}"
        try:
            task = self._client.request("POST", path, {"until": "ready"})
            while state_of(task) != "ready":  # a pull takes its time, and the node ends a stuck one
                reason = task["Status"].get("Err", "")
                if has_ended(task) or reason.startswith(NO_SUITABLE_NODE):
                    server = self._plan.facts.server
                    raise StackError(f"{server} cannot get {replica.full_name}: {reason}")
                task = self._client.request("POST", path, {"until": "ready"})
            container_id = task["Status"]["ContainerStatus"]["ContainerID"]
            yield self._engine.request("GET", f"/containers/{container_id}/json")
        finally:
            with contextlib.suppress(StackError):  # its lease ends soon
                self._client.request("DELETE", path)

    def _spec(self, replica: Replica, project_files: list[Json]) -> Json:
        """Return a spec without volumes and networks, which therefore fits on the server.

        Under the service's own name it would be placed beside the service's tasks.
        """
        stack = self._plan.stack
        original = replica.service["Spec"]["TaskTemplate"]["ContainerSpec"]
        container = {
            "Image": replica.container["Image"],
            "Command": ["never-started"],
            "Labels": {NAMESPACE_LABEL: stack},
            **filled({name: original.get(name) for name in ("Env", "Secrets", "Configs")}),
        }
        document = label_json({"container": {"project_files": project_files}})
        return {
            "Name": scoped(stack, "to-compose"),
            "Labels": {NAMESPACE_LABEL: stack, EXTENSION_LABEL: document},
            "TaskTemplate": {
                "ContainerSpec": container,
                "Placement": {"Constraints": [f"node.id=={self._plan.facts.node['ID']}"]},
            },
        }

    def _write(self, replica: Replica, file: MountedFile, source: Path, running: str) -> None:
        """Copy a file from the one-off container, unless only the replica's own has it right.

        A template differs in each replica, and a private path gets its owner when its task starts.
        """
        is_private = file.kind == "path" and not source.stat().st_mode & stat.S_IROTH
        if (file.is_template or is_private) and self._download(running, file):
            return
        place = self._place(file)
        _merge(source, place)
        user, _, group = replica.container.get("User", "").partition(":")
        if is_private and user.isdecimal():
            os.chown(place, int(user), int(group) if group.isdecimal() else -1)
        elif is_private:
            print_warnings([f"only root can read {place}: chown it if {replica.name} needs that"])
        elif file.is_template:
            print_warnings([f"check {place}: its template was filled in for another container"])

    def _download(self, container_id: str, file: MountedFile) -> bool:
        """Copy a file or directory from a running container on any node; return whether it worked.

        Newer engines copy nothing from a container that has a mount within a read-only one.
        """
        if not container_id:
            return False
        place = self._place(file)
        with tempfile.TemporaryDirectory(dir=self._plan.directory) as scratch:
            archive = Path(scratch, "archive")
            try:
                with archive.open("wb") as received:
                    received.writelines(self._client.containers.archive(container_id, file.target))
            except EngineError:
                return False
            unpacked = Path(scratch, "unpacked")
            unpacked.mkdir()
            run_copy(["tar", "-xp", "--numeric-owner", f"-f{archive}", f"-C{unpacked}"], str(place))
            [top] = unpacked.iterdir()
            _merge(top, place)
        return True

    def _place(self, file: MountedFile) -> Path:
        return prepared_place(posixpath.join(self._plan.directory, file.place))

    def _name_image(self, replica: Replica, image_id: str) -> str:
        """Give an image the name from the stack's file, unless that names another one here."""
        entry, _ = service_entry(replica.spec)
        name = full_image(entry["image"].partition("@")[0])
        if name.startswith("sha256:"):
            name = f"{self._plan.stack}-{replica.short_name}:latest".lower()
        repository = short_name(name)
        tag = name.rpartition(":")[2]
        if self._engine.image_id(name) not in {"", image_id}:
            tag += f"-{image_id[_SHORT_ID]}"
        self._engine.tag(image_id, repository, tag)
        return f"{repository}:{tag}"


def add_mount_points(plan: StackPlan, compose: Json) -> None:
    """Create what a service mounts within a read-only path, as the engine cannot do so there."""
    for entry in compose["services"].values():
        mounts = [
            *entry.get("volumes", ()),
            *({**one, "is_file": True} for one in entry.get("secrets", ())),
            *({**one, "is_file": True} for one in entry.get("configs", ())),
            *({"target": one.partition(":")[0]} for one in entry.get("tmpfs", ())),
        ]
        for outer in mounts:
            if outer.get("read_only") and outer.get("source", "").startswith("./"):
                _add_mount_points(Path(plan.directory), outer, mounts)


def _add_mount_points(directory: Path, outer: Json, mounts: list[Json]) -> None:
    top = normal_path(outer["target"])
    for inner in mounts:
        target = normal_path(inner["target"])
        if target == top or not is_within(target, top):
            continue
        point = directory / outer["source"] / posixpath.relpath(target, top)
        if os.path.lexists(point):
            continue
        prepared_place(str(point))
        is_bound_file = inner.get("type") == "bind" and (directory / inner["source"]).is_file()
        if is_bound_file or inner.get("is_file"):
            point.touch()
        else:
            point.mkdir()


def _merge(source: Path, place: Path) -> None:
    """Copy a file, or add the files of a directory to those that other replicas have brought."""
    slash = "/" if source.is_dir() else ""
    command = ["rsync", "-a", "--checksum", "--numeric-ids", f"{source}{slash}", f"{place}{slash}"]
    run_copy(command, str(place))
