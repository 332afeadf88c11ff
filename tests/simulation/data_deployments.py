"""Deploys the project of `data_simulation` from three machines, and judges what that promises.

A deployment that ends with 0 promises that containers see the checkout's source files and the data
that they had before, except where its output says otherwise. One from the node must not choose
between that node's directory and a volume by itself.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from cluster.model.service import TaskSpec
from tests.simulation.data_checkouts import COMPOSE_FILE, Checkout, Repository
from tests.simulation.data_cluster import DataCluster
from tests.simulation.data_compose_file import STACK, ComposeFile
from tests.simulation.data_containers import Container
from tests.simulation.data_deliveries import sent_files
from tests.simulation.data_hosts import Host
from tests.simulation.data_ledger import (
    EMPTY,
    HIDDEN_DATA,
    LOST_EDIT,
    RESTLESS,
    TWO_PLACES,
    Content,
)
from tests.simulation.data_programs import ROW, Files, files_in
from tests.simulation.data_scenarios import Scenario
from tests.simulation.data_user import WRONG_USAGE, Result, User

_HAS_CHANGES = 10
_CHOICES = re.compile(r"`stack deploy (--use-(?:directory|volume) [^`]+)`")
_OVERWRITE = re.compile(r"`stack deploy (--overwrite [^`]+)`")


class Promise(NamedTuple):
    """The source files of a deployment, what it has printed, and the writes that it could see."""

    files: Files
    printed: str
    known: Mapping[str, Content]  # by volume; none for one whose node could not be asked


class Deployments:
    """The deployments of one stack."""

    def __init__(self, scenario: Scenario, cluster: DataCluster, user: User) -> None:
        self.file = ComposeFile(scenario)
        self.repository = Repository(scenario, cluster.root, cluster.clock.now)
        self.unsettled: dict[str, Content] = {}  # what Compose has written on the node, by path
        self._has_git = scenario.has_git
        self._cluster = cluster
        self._ledger = cluster.ledger
        self._user = user
        self._promises: dict[frozenset[str], Promise] = {}  # by the specs that a deployment made
        self._newest: Promise | None = None
        self._places: dict[str, str] = {}  # the volume in which containers have found each path
        self._changes: list[tuple[str, str]] = []  # the volumes that they have lost, with a text
        self._named: set[str] = set()  # the volumes of which a deployment has warned
        self._declined: set[str] = set()  # the paths for which the user has chosen the volume
        self._reported_data: set[str] = set()  # the volumes that the last deployment knew data in

    def deploy(self, options: str, checkout: Checkout | None = None) -> None:
        """Deploy from some machine, and follow the advice that this prints."""
        checkout = checkout or self._some_checkout()
        contested = self._contested(checkout)
        result = self._deploy(checkout, options)
        choices = _CHOICES.findall(result.printed)
        if contested and result.is_done:
            self._ledger.fail(TWO_PLACES, f"./{contested[0]} has data on the node and in a volume")
        elif choices and self._user.happens(0.8):
            self._choose(checkout, options, choices)
        elif (advice := _OVERWRITE.search(result.printed)) and self._user.happens(0.25):
            self._overwrite(checkout, options, advice[1])
        elif result.is_done and self.repository.paths and self._user.happens(0.1):
            self._check_repetition(checkout)

    def _check_repetition(self, checkout: Checkout) -> None:
        """Judge that the same deployment from the same machine would change nothing."""
        result = self._type(checkout, "--dry-run")
        if result.code == _HAS_CHANGES:
            self._ledger.fail(RESTLESS, " ".join(result.printed.split()))

    def _type(self, checkout: Checkout, options: str) -> Result:
        file = checkout.top / COMPOSE_FILE
        file.write_text(json.dumps(self.file.content()))
        machine = f"; from {checkout.name}" if self.repository.paths else ""
        self._cluster.hostname = checkout.hostname
        result = self._user.stack(
            f"deploy {options} {STACK}",
            hidden=f"-c {file} --resolve-image never --timeout 6",
            remark=f"{self.file}{machine}",
            may_be_invalid=bool(self.repository.paths),
        )
        self._cluster.hostname = self.repository.laptop.hostname
        return result

    def _some_checkout(self) -> Checkout:
        repository = self.repository
        machines = ["laptop", "laptop"]
        if repository.paths:
            machines.append("pipeline")
        if repository.paths and self._cluster.hosts[repository.server.hostname].leader is not None:
            machines += ["server"] * (3 if self.unsettled else 1)
        machine = self._user.pick(machines)
        if machine == "pipeline":
            return repository.pipeline()
        return repository.pulled(repository.server if machine == "server" else repository.laptop)

    def _deploy(self, checkout: Checkout, options: str) -> Result:
        taken = self._to_be_taken_over(checkout, options)
        for volume in taken.values():
            self._ledger.accept(volume, checkout.hostname)
        known = self._known_writes()
        self._reported_data = self._volumes_with_reported_data()
        waiting = "-d" if self._user.happens(0.8) or self.file.version < 2 else "--stable 0"
        result = self._type(checkout, f"{waiting} {options}")
        self._cluster.seen[f"deploy from {checkout.name.split()[1]}"] += result.is_done
        for path, volume in taken.items():
            self._settle(path, volume, checkout, result)
        if result.code != WRONG_USAGE:
            self._note_promise(checkout, result, known)
        return result

    # -- data on the node --------------------------------------------------------------------

    def _written_paths(self, checkout: Checkout) -> Iterator[tuple[str, str]]:
        """Yield the paths with Compose's data that a deployment may write to, with their volumes."""
        for path in self.unsettled if checkout is self.repository.server else ():
            is_mounted = f"./{path}" not in self.file.read_only | self.file.renamed
            data = (name for name, text in checkout.files_of(path).items() if ROW in text)
            # What Compose has written to a tracked file cannot be told from an edit.
            if is_mounted and path not in self._declined and not all(map(checkout.tracks, data)):
                yield path, self._places.get(path) or volume_of(path)

    def _contested(self, checkout: Checkout) -> list[str]:
        """Return the paths for which the cluster can tell that two places have data."""
        return [path for path, volume in self._written_paths(checkout) if self._is_known(volume)]

    def _is_known(self, volume: str) -> bool:
        hosts = (self._cluster.hosts[one] for one in self._ledger.holders(volume))
        return any(one.leader or one.storage.reported.get(volume) == "written" for one in hosts)

    def _to_be_taken_over(self, checkout: Checkout, options: str) -> dict[str, str]:
        """Return the volumes that are to go on with the node's directory, by their paths."""
        if "--use-volume" in options:
            return {}
        if chosen := re.search(r"--use-directory \./(\S+)", options):
            path = chosen[1]
            return {path: volume_of(path)}
        written = self._written_paths(checkout)
        return {path: volume for path, volume in written if not self._is_known(volume)}

    def _settle(self, path: str, volume: str, checkout: Checkout, result: Result) -> None:
        """Note that the directory's writes are part of a volume, wherever that is."""
        storage = self._cluster.hosts[checkout.hostname].storage
        is_linked = storage.is_of_path(volume) and storage.top(volume).is_symlink()
        if result.is_done or is_linked:
            self._cluster.seen["directories taken over"] += is_linked
            writes = self.unsettled.pop(path, EMPTY)
            if is_linked:
                self._ledger.adopt(volume, checkout.hostname, writes)

    def _choose(self, checkout: Checkout, options: str, choices: list[str]) -> None:
        """Run one of the commands that a refusal has named; it must settle the matter."""
        if {choice.split()[0] for choice in choices} != {"--use-directory", "--use-volume"}:
            self._ledger.fail(TWO_PLACES, f"the refusal names only {', '.join(choices)}")
        choice = self._user.pick(choices)
        was_calm = self._cluster.is_calm()
        result = self._deploy(checkout, f"{options} {choice}")
        self._cluster.seen[f"deploy {choice.split()[0]}"] += result.is_done
        if result.is_done and "--use-volume" in choice:
            self._declined.add(choice.split()[1].removeprefix("./"))
        if result.is_done:
            result = self._deploy(checkout, options)
        if _CHOICES.search(result.printed) or (was_calm and result.code == WRONG_USAGE):
            self._ledger.fail(TWO_PLACES, f"{choice} has not settled it")

    def _overwrite(self, checkout: Checkout, options: str, advice: str) -> None:
        paths = {word.split("/")[1] for word in advice.split() if word.startswith("./")}
        for host in self._cluster.hosts.values():
            named = (name for name in host.storage.volumes if any(p in name for p in paths))
            self._ledger.may_overwrite.update(named)
        result = self._deploy(checkout, f"{options} {advice}")
        if result.is_done and advice in result.printed:
            self._ledger.fail(LOST_EDIT, f"{advice} is advised once more")

    # -- what is promised --------------------------------------------------------------------

    def _known_writes(self) -> dict[str, Content]:
        hosts = self._cluster.hosts
        holders = {name: self._ledger.holders(name) for name in list(self._ledger.newest)}
        return {
            name: self._ledger.newest[name]
            for name, having in holders.items()
            if all(hosts[one].leader is not None for one in having)
        }

    def _volumes_with_reported_data(self) -> set[str]:
        return {
            name
            for host in self._cluster.hosts.values()
            for name, content in host.storage.reported.items()
            if content == "written" and host.name in self._ledger.holders(name)
        }

    def _note_promise(
        self, checkout: Checkout, result: Result, known: Mapping[str, Content]
    ) -> None:
        self._newest = None
        self._promises.pop(self._specs(), None)
        self._note_named(result.printed)
        if not result.is_done:
            return
        paths = (path for path in self.repository.source_paths if self._has_its_name(path))
        files = {name: text for path in paths for name, text in checkout.files_of(path).items()}
        self._newest = Promise(_sources(files), result.printed, known)
        self._promises[self._specs()] = self._newest

    def _has_its_name(self, path: str) -> bool:
        return f"./{path}" not in self.file.renamed

    def _note_named(self, printed: str) -> None:
        warnings = (line for line in printed.splitlines() if line.startswith("warning"))
        self._named = {word.rstrip(".,;:") for line in warnings for word in line.split()}
        self._judge_places()

    def _specs(self) -> frozenset[str]:
        services = self._cluster.state.services
        return frozenset(f"{one.spec.name} {_essence(one.spec.task_template)}" for one in services)

    def forget_places(self) -> None:
        """Note that the user has asked for earlier mounts."""
        self._places.clear()

    def note_start(self, container: Container) -> None:
        """Note where a starting container finds each path with data."""
        if not self._is_current(container):
            return
        for path in filter(container.mentions, self.repository.data_paths):
            place = container.place_of(path)
            volume = place.mounted.use.name if place else ""
            former = self._places.get(path, volume)
            if former != volume and former in self._reported_data:
                text = f"{container.name} finds ./{path} in {place or 'memory'}, not in {former}"
                self._changes.append((former, text))
            if place is not None and place.mounted.use.is_written:
                self._places[path] = volume

    def judge(self) -> None:
        """Judge what the containers see that have started or run on."""
        self._judge_places()
        self._judge_files()

    def _judge_places(self) -> None:
        """Judge that the last deployment has named the volumes that containers no longer have."""
        for path, volume in list(self._places.items()):
            if volume in self._named and not self._is_mounted(volume):
                del self._places[path]
        for volume, text in self._changes:
            if volume not in self._named:
                self._ledger.fail(HIDDEN_DATA, text)
        self._changes.clear()

    def _is_mounted(self, volume: str) -> bool:
        containers = (one.spec.task_template.container for one in self._cluster.state.services)
        return any(mount.source == volume for one in containers for mount in one.mounts)

    def _judge_files(self) -> None:
        """Judge the source files that containers see, once all of them have the present specs."""
        running = [(host, one) for host in self._cluster.hosts.values() for one in host.running()]
        promise = self._promises.get(self._specs())
        if promise is None or not all(h.leader and self._is_current(one) for h, one in running):
            return
        tasks = (task for task in self._cluster.state.tasks if task.is_wanted)
        if {task.id for task in tasks} != {one.task.id for _, one in running}:
            return
        for host, container in running:
            for path in filter(container.mentions, self.repository.source_paths):
                if any(name == path or name.startswith(f"{path}/") for name in promise.files):
                    self._check_path(promise, host, container, path)

    def _check_path(self, promise: Promise, host: Host, container: Container, path: str) -> None:
        place = container.place_of(path)
        seen: Files = sent_files(container)
        writes, known = EMPTY, EMPTY
        if place is not None:
            found = files_in(host.file_at(place))
            seen = {f"{path}/{name}".rstrip("/"): text for name, text in found.items()}
            writes = self._ledger.newest[place.mounted.use.name]
            known = promise.known.get(place.mounted.use.name, EMPTY)
        must_arrive = not writes or (path == "src" and self._has_git)
        if promise is not self._newest and writes:  # a rollback promises nothing beside data
            return
        names = {
            name for name in (*promise.files, *_sources(seen)) if f"{name}/".startswith(f"{path}/")
        }
        self._cluster.seen["paths judged"] += 1
        for name in sorted(names):
            if seen.get(name) == promise.files.get(name) or ROW in seen.get(name, b""):
                continue
            is_said = _is_named(name, promise.printed)
            if not must_arrive and (is_said or (container.has_warning and writes != known)):
                self._cluster.seen["edits withheld"] += 1
                continue
            has, wanted = seen.get(name), promise.files.get(name)
            self._ledger.fail(LOST_EDIT, f"{container.name} has {has!r} in {name}, not {wanted!r}")

    def _is_current(self, container: Container) -> bool:
        task = self._cluster.state.task(container.task.id)
        service = self._cluster.state.service(container.task.service_id)
        if task is None or service is None or not task.is_wanted:
            return False
        return _essence(task.spec) == _essence(service.spec.task_template)


def volume_of(path: str) -> str:
    """Return the name of a path's volume, as the manual explains it."""
    return f"{STACK}_{'file' if '.' in path else 'dir'}-{path.replace('/', '--')}"


def _essence(spec: TaskSpec) -> str:
    """Return what tells the specs of two deployments apart, and survives scaling and restarts."""
    container = spec.container
    mounts = [(one.source, one.target, one.read_only) for one in container.mounts]
    return f"{container.image} {mounts} {[one.secret_name for one in container.secrets]}"


def _sources(files: Files) -> Files:
    """Leave out what programs have written."""
    return {name: text for name, text in files.items() if ROW not in text and ".pyc" not in name}


def _is_named(name: str, printed: str) -> bool:
    """Whether a command has warned that a file does not arrive; long lists end with "more"."""
    warnings = (line for line in printed.splitlines() if "not arrive" in line)
    return any(f"./{name}" in line or " more " in line for line in warnings)
