"""A project's directory on one of the `deploying_machines`, in which a test types commands."""

import json
import re
import subprocess
from collections.abc import Mapping
from typing import Any

from cluster.features.backups.rules.pauses import LESS_LOAD, SHORTER_PAUSES
from tools.lab.cluster import Container, wait_for
from tools.workloads.deploying_machines import Machine

Json = dict[str, Any]

AT_ONCE = "--stable 0 --resolve-image never"  # the lab has no registry
COMMIT = (
    "git -c init.defaultBranch=main init -q; git add -A;"
    " git -c user.name=Test -c user.email=test@example.com commit -q -m change"
)


class Checkout:
    """The directory of the stack `name`; `place` tells several on one machine apart."""

    def __init__(self, machine: Machine, name: str, place: str = "") -> None:
        self.machine = machine
        self.cluster = machine.cluster
        self.name = name
        self.directory = machine.directory / place / name
        self.directory.mkdir(parents=True)

    def write(self, files: Mapping[str, str]) -> None:
        """Write files by their relative names."""
        for name, text in files.items():
            path = self.directory / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)

    def describe(self, services: Mapping[str, Json], **more: Json) -> None:
        """Write the compose file."""
        self.write({"compose.yaml": json.dumps({"services": services, **more}, indent=1)})

    def commit(self) -> None:
        """Have git track all files that it does not ignore."""
        self.type(COMMIT)

    def type(self, script: str, *, code: int | None = 0) -> str:
        """Run commands here, check the exit code unless that is None, and return all output."""
        try:
            done = self.machine.run(self.directory, "sh", "-ec", script)
        except subprocess.TimeoutExpired as error:
            error.add_note((error.output or b"").decode(errors="replace"))
            raise
        said = f"$ {script}\n{done.stdout}"
        print(said)  # a test that fails shows the whole session
        assert code in (None, done.returncode), f"exit code {done.returncode}, not {code}: {said}"
        assert "Traceback" not in done.stdout, said
        return done.stdout

    def deploy(self, options: str = "", *, code: int | None = 0) -> str:
        """Deploy the project, and return what was printed."""
        return self.type(f"stack deploy {AT_ONCE} {options}", code=code)

    def container(self, service: str) -> Container:
        """Wait for the only container of a service."""
        return self.cluster.wait_running(f"{self.name}_{service}", 1)[0]

    def inside(self, service: str, script: str) -> str:
        """Run a script as root in the only container of a service."""
        return self.cluster.enter(self.container(service), "/bin/sh", "-ec", script).stdout.strip()

    def findings(self) -> list[str]:
        """What the doctor says about this stack, each finding with its remedy.

        Notes on long pauses are left out, as a busy machine makes any pause long.
        """
        found = self.cluster.findings(code=None)
        texts = (f"{one['Text']}: {one.get('Remedy', '')}" for one in found)
        on_pauses = (LESS_LOAD, SHORTER_PAUSES)
        return [text for text in texts if self.name in text and not text.endswith(on_pauses)]

    def wait_for_content(self, volume: str, content: str) -> None:
        """Wait until the node has reported that a volume is "given", "empty" or "written"."""

        def reported() -> list[str]:
            listed = self.cluster.api("GET", "/stackyard/volumes")["Volumes"]
            return [one.get("Content", "") for one in listed if one["Name"] == volume]

        wait_for(f"{volume} to be reported as {content}", lambda: content in reported())


def printed_commands(text: str, word: str) -> list[str]:
    """The commands with a word that a text advises in backticks, in their order and each once."""
    commands = re.findall(r"`(stack [^`]*)`", text)
    return list(dict.fromkeys(one for one in commands if word in one))


def bind(source: str, target: str, **keys: object) -> Json:
    """The mount of a path in the long syntax, with keys under `x-stack`."""
    return {"type": "bind", "source": source, "target": target, "x-stack": keys}


def on(host: int) -> Json:
    """The `placement` of a service that runs on one host only."""
    return {"constraints": [f"node.hostname==h{host}"]}
