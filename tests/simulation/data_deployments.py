"""Deploys the project of `data_simulation` from three machines, and follows the advice printed.

Three judges see each deployment: `data_edits` whether source files arrive, `data_places` whether
data is left behind in silence, and `data_node_directory` what becomes of the data of Compose.
"""

import json
import re

from tests.simulation.data_checkouts import COMPOSE_FILE, Checkout, Repository
from tests.simulation.data_cluster import DataCluster
from tests.simulation.data_compose_file import STACK, ComposeFile
from tests.simulation.data_edits import Edits
from tests.simulation.data_ledger import LOST_EDIT, RESTLESS, TWO_PLACES
from tests.simulation.data_node_directory import NodeDirectory
from tests.simulation.data_places import Places
from tests.simulation.data_programs import Files
from tests.simulation.data_scenarios import Scenario
from tests.simulation.data_user import WRONG_USAGE, Result, User

_HAS_CHANGES = 10
_CHOICES = re.compile(r"`stack deploy (--use-(?:directory|volume) [^`]+)`")
_OVERWRITE = re.compile(r"`stack deploy (--overwrite [^`]+)`")


class Deployments:
    """The deployments of one stack."""

    def __init__(self, scenario: Scenario, cluster: DataCluster, user: User) -> None:
        self.file = ComposeFile(scenario)
        self.repository = Repository(scenario, cluster.root, cluster.clock.now)
        self.places = Places(cluster, self.repository.data_paths)
        self.directory = NodeDirectory(cluster, self.repository.server, self.file)
        self.edits = Edits(cluster, has_git=scenario.has_git)
        self._cluster = cluster
        self._ledger = cluster.ledger
        self._user = user

    def deploy(self, options: str, checkout: Checkout | None = None) -> None:
        """Deploy from a machine, by default from any, and go on as a user might."""
        checkout = checkout or self._some_checkout()
        result = self._deploy(checkout, options)
        choices = _CHOICES.findall(result.printed)
        advice = _OVERWRITE.search(result.printed)
        if choices and self._user.happens(0.8):
            self._choose(checkout, options, choices)
        elif advice and self._user.happens(0.25):
            self._overwrite(checkout, options, advice[1])
        elif result.is_done and self.repository.paths and self._user.happens(0.1):
            self._repeat(checkout)

    def judge(self) -> None:
        """Judge what the containers see that have started or run on."""
        self.places.judge()
        self.directory.judge()
        self.edits.judge()

    def _some_checkout(self) -> Checkout:
        repository = self.repository
        machines = ["laptop", "laptop"]
        if repository.paths:
            machines.append("pipeline")
        if repository.paths and self._cluster.hosts[repository.server.hostname].leader is not None:
            machines += ["server"] * (3 if self.directory.unsettled else 1)
        machine = self._user.pick(machines)
        if machine == "pipeline":
            return repository.pipeline()
        return repository.pulled(repository.server if machine == "server" else repository.laptop)

    def _deploy(self, checkout: Checkout, options: str) -> Result:
        is_on_node = checkout is self.repository.server
        expected = self.directory.expect(options) if is_on_node else None
        visible = self.edits.visible_writes()
        self.places.note_begin()
        waiting = "-d" if self._user.happens(0.8) or self.file.version < 2 else "--stable 0"
        result = self._type(checkout, f"{waiting} {options}")
        if result.is_done:
            self._cluster.seen[f"deploy from {checkout.name}"] += 1
        if expected is not None:
            self.directory.note_end(expected, result)
        if result.code != WRONG_USAGE:
            self.places.note_end(result)
            services = [f"{STACK}_{name}" for name in self.file.content()["services"]]
            self.edits.note_end(services, self._sources_in(checkout, result), result, visible)
        return result

    def _sources_in(self, checkout: Checkout, result: Result) -> dict[str, Files]:
        """Return the source files by path, but not those that the user has decided against.

        A directory that was taken over also has the files that other machines have delivered. The
        deployment may remove those that are no longer committed, if it says so.
        """

        def is_wanted(name: str) -> bool:
            return checkout.is_committed(name) or f"./{name}: removed" not in result.printed

        is_in_doubt = checkout is self.repository.server and not checkout.has_git
        unused = self.directory.declined if is_in_doubt else set()
        paths = (path for path in self.repository.source_paths if path not in unused)
        return {
            path: {name: text for name, text in checkout.files_of(path).items() if is_wanted(name)}
            for path in paths
        }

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

    def _choose(self, checkout: Checkout, options: str, choices: list[str]) -> None:
        """Choose for each path as a refusal has offered; that must settle the matter."""
        if {choice.split()[0] for choice in choices} != {"--use-directory", "--use-volume"}:
            self._ledger.fail(TWO_PLACES, f"the refusal names only {', '.join(choices)}")
        paths = dict.fromkeys(one.split()[1] for one in choices)
        offers = ([one for one in choices if one.endswith(f" {path}")] for path in paths)
        choice = " ".join(map(self._user.pick, offers))
        was_calm = self._cluster.is_calm()
        result = self._deploy(checkout, f"{options} {choice}")
        if result.is_done:
            self._cluster.seen[f"deploy {choice.split()[0]}"] += 1
            result = self._deploy(checkout, options)
        if _CHOICES.search(result.printed) or (was_calm and result.code == WRONG_USAGE):
            self._ledger.fail(TWO_PLACES, f"{choice} has not settled it")

    def _overwrite(self, checkout: Checkout, options: str, advice: str) -> None:
        """Ask for withheld files as advised; one delivery may then replace data."""
        volumes = {name for host in self._cluster.hosts.values() for name in host.storage.volumes}
        tops = {word.split("/")[1] for word in advice.split() if word.startswith("./")}
        self._ledger.may_overwrite.update(one for one in volumes for top in tops if top in one)
        self.edits.forget()
        result = self._deploy(checkout, f"{options} {advice}")
        if result.is_done and advice in result.printed:
            self._ledger.fail(LOST_EDIT, f"{advice} is advised once more")

    def _repeat(self, checkout: Checkout) -> None:
        """Judge that the same deployment from the same machine would change nothing."""
        result = self._type(checkout, "--dry-run")
        if result.code == _HAS_CHANGES:
            self._ledger.fail(RESTLESS, " ".join(result.printed.split()))
