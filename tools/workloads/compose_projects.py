"""Reads the projects of tools/workloads/compose_projects.txt, deploys them, and runs their checks.

A project begins with `=== NAME: what it shows`. Its parts begin with `---`:

    --- PATH: TEXT       a file of one line
    --- PATH             a file with the lines that follow; executable if they begin with `#!`
    --- PATH/            an empty directory
    --- PATH -> TARGET   a link
    --- git              git tracks the files that are not ignored, before the script `before` runs
    --- before           a script that runs in the project's directory before the deployment
    --- checks           steps, each followed by what it must print

The first part is the compose file. A deployment must name its line with the comment `warned here`,
and must fail and create nothing because of one with `refused here`. The steps are:

    SERVICE$ SCRIPT      runs in every container of the service, as its user
    @nodes$ SCRIPT       runs on every node
    @project$ SCRIPT     runs in the project's directory
    @deploy SERVICE…     deploys again, which may replace the containers of these services only
    @recreate SERVICE    replaces its containers
    @run SERVICE         runs its command once, in a container of its own
    @down                removes the project, and deploys it again

Docker Compose passes the same checks: see `scripts/soak projects --help`.

The projects were written for the tests, in the shapes that public ones have. Their images are
busybox, so they try mounts, owners, names and order, but no real program.
"""

import re
import subprocess
import traceback
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from tools.lab.cluster import Container
from tools.lab.host import ROOT, environment
from tools.workloads.checkouts import COMMIT
from tools.workloads.deploying_machines import Machine

OWNER = "1000:1000"  # of the checkout
SIDE_BY_SIDE = 5
STEP_LIMIT_S = 120
_STEP = re.compile(r"^(@\w+\$?|[\w.-]+\$)(?: (.*))?\n", re.MULTILINE)


@dataclass(frozen=True)
class Project:
    """A project's parts by their headings."""

    name: str
    parts: dict[str, str]

    @property
    def file(self) -> Path:
        return Path(next(iter(self.parts)))

    @property
    def images(self) -> set[str]:
        """The images that it takes from a registry."""
        text = "".join(self.parts.values())
        return set(re.findall(r"(?:image:|FROM) ([\w/.-]+:[\w.-]+)", text))

    @property
    def mounts_host(self) -> bool:
        """Whether it mounts an absolute path."""
        return bool(re.search(r'(- |")/\w[\w/.-]*:/', self.parts[str(self.file)]))

    def place_of(self, comment: str) -> str | None:
        """The file and line that have a comment, as messages name them."""
        lines = enumerate(self.parts[str(self.file)].splitlines(), 1)
        return next((f"{self.file.name}:{n}" for n, line in lines if f"# {comment}" in line), None)

    def refusal(self, machine: Machine) -> str | None:
        """The place at which a deployment from a machine is refused."""
        if machine.may_bind and self.place_of("refused here, but for a node"):
            return None
        return self.place_of("refused here")

    def write(self, top: Path) -> Path:
        """Write the files, and return the directory of the compose file."""
        for heading, lines in self.parts.items():
            if heading in {"git", "before", "checks"}:
                continue
            name, kind, rest = re.fullmatch(r"(.*?)(?:(: | -> )(.*))?", heading).groups()
            path = top / name
            path.parent.mkdir(parents=True, exist_ok=True)
            if kind == " -> ":
                path.symlink_to(rest)
            elif name.endswith("/"):
                path.mkdir()
            else:
                path.write_text(f"{rest}\n" if kind else lines)
                path.chmod(0o755 if lines.startswith("#!") else 0o644)
        if "git" in self.parts:
            _output(["sh", "-ec", COMMIT], top)
        _output(["sh", "-ec", f"{self.parts.get('before', '')}\nchown -hR --from=0 {OWNER} ."], top)
        return top / self.file.parent

    def steps(self) -> Iterator[tuple[str, str, str]]:
        """Who does each step, what, and what that prints."""
        _, *found = _STEP.split(self.parts.get("checks", ""))
        return zip(found[::3], found[1::3], found[2::3], strict=True)


def projects() -> dict[str, Project]:
    """All projects by their names."""
    text = (ROOT / "tools/workloads/compose_projects.txt").read_text()
    text = re.sub(r"^(# .*)?\n", "", text, flags=re.MULTILINE)
    found = {}
    for block in re.split(r"^=== ", text, flags=re.MULTILINE)[1:]:
        title, *parts = re.split(r"^--- (.*)\n", block, flags=re.MULTILINE)
        name = title.partition(":")[0]
        found[name] = Project(name, dict(zip(parts[::2], parts[1::2], strict=True)))
    return found


def failures(machine: Machine, chosen: Sequence[Project]) -> dict[str, str]:
    """Try projects side by side, and return what went wrong by the project's name."""

    def failure(project: Project) -> str:
        try:
            _try(machine, project)
        except Exception:
            return traceback.format_exc(limit=-2)
        finally:
            machine.remove(machine.directory / project.name / project.file.parent, project.name)
        return ""

    machine.provide_images({image for project in chosen for image in project.images})
    with ThreadPoolExecutor(SIDE_BY_SIDE) as pool:
        results = zip(chosen, pool.map(failure, chosen), strict=True)
        return {project.name: text for project, text in results if text}


def _try(machine: Machine, project: Project) -> None:
    name = project.name
    directory = project.write(machine.directory / name)
    if place := project.refusal(machine):
        files = sorted(directory.rglob("*"))
        said = machine.deploy(directory, is_refused=True)
        assert re.search(rf"{place}\b", said), f"{place} is not named: {said}"
        assert machine.objects(name) == []
        assert sorted(directory.rglob("*")) == files
        return
    said = machine.deploy(directory)
    place = project.place_of("warned here")
    if place and machine.is_stackyard:
        assert re.search(rf"{place}\b", said), f"{place} is not named: {said}"
    for who, what, expected in project.steps():
        for printed in _step(machine, name, directory, who, what):
            assert printed == expected, f"{who} {what}\n{printed!r} is not {expected!r}\n{said}"
    if machine.deploys_twice:
        _deploy_again(machine, name, directory, ())


def _step(machine: Machine, name: str, directory: Path, who: str, what: str) -> list[str]:
    """Do a step, and return what it has printed in each place."""
    match who:
        case "@project$":
            return [_output(["sh", "-ec", what], directory)]
        case "@nodes$":
            lab = machine.cluster.lab
            return [_output(lab.argv_in(host, "sh", "-ec", what)) for host in machine.nodes]
        case "@deploy":
            _deploy_again(machine, name, directory, what.split())
        case "@recreate":
            machine.recreate(directory, name, what)
        case "@run":
            machine.run_once(directory, what)
        case "@down":
            machine.remove(directory, name)
            machine.deploy(directory)
        case _:
            containers = [one for one in machine.containers(name) if one.service == who[:-1]]
            assert containers, f"{who[:-1]} does not run"
            return [_run_in(machine, one, what) for one in containers]
    return []


def _deploy_again(machine: Machine, name: str, directory: Path, changed: Sequence[str]) -> None:
    def others() -> set[Container]:
        return {one for one in machine.containers(name) if one.service not in changed}

    before = others()
    said = machine.deploy(directory)
    assert before <= others(), f"replaced: {before - others()}\n{said}"


def _run_in(machine: Machine, container: Container, script: str) -> str:
    """As `docker exec`, for a quarter of the CPU time."""
    shown = machine.cluster.inspect(container)
    user, _, group = (shown["Config"]["User"] or "0:0").partition(":")
    inside = ("nsenter", "-t", str(shown["State"]["Pid"]), "-m", "-u", "-n", "-p")
    variables = shown["Config"]["Env"] or ()
    shell = ("/bin/busybox", "env", "-i", *variables, "/bin/sh", "-ec", script)
    command = (*inside, "-S", user, "-G", group, "--", *shell)
    return _output(machine.cluster.lab.argv_in(container.host, *command))


def _output(command: Sequence[str], directory: Path = ROOT) -> str:
    done = subprocess.run(
        command, cwd=directory, env=environment(), capture_output=True, text=True,
        timeout=STEP_LIMIT_S, check=False,
    )  # fmt: skip
    assert done.returncode == 0, f"{command[-1]}\n{done.stdout}{done.stderr}"
    return done.stdout
