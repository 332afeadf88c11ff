"""The compose examples load without errors and mean what their pages describe."""

import json
import shutil
import subprocess
from base64 import b64decode
from pathlib import Path
from typing import Any

import pytest

from stack.check.check import check
from stack.check.rule import Severity
from stack.compose.loader import Loaded, load
from stack.compose.source import read_source
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.errors import ComposeError
from stack.translate.stack_spec import stack_spec

EXAMPLES = Path(__file__).parents[3] / "compose_examples"


def loaded(*files: str, **shell: str) -> Loaded:
    return load(read_source(tuple(str(EXAMPLES / file) for file in files), shell))


def services(*files: str, **shell: str) -> dict[str, Any]:
    return {body["Name"]: body for body in stack_spec(loaded(*files, **shell).compose).services}


def env(body: Any) -> dict[str, str]:
    pairs = (text.split("=", 1) for text in body["TaskTemplate"]["ContainerSpec"]["Env"])
    return dict(pairs)


@pytest.fixture
def variables(tmp_path: Path) -> dict[str, str]:
    """The variables that the examples' pages tell their users to set."""
    example = EXAMPLES / "high-availability"
    subprocess.run([example / "make-env"], cwd=tmp_path, check=True)
    of_page = (example / "README.md").read_text().split("```text\n")[1].split("```")[0]
    lines = ((tmp_path / ".env").read_text() + of_page).splitlines()
    return {"API_KEY": "k", **dict(line.split("=", 1) for line in lines)}


@pytest.mark.parametrize("part", ["postgres", "uploads", "address"])
def test_each_part_of_high_availability_can_be_included_alone(part, variables, tmp_path) -> None:
    shutil.copytree(EXAMPLES / "high-availability" / part, tmp_path / part)
    file = tmp_path / "compose.yaml"
    file.write_text(
        f"name: shop\ninclude: [{part}/compose.yml]\n"
        "x-stack: {volumes: {backups: 1, failover_after: 2m}}\n"
    )
    findings = check(read_source((str(file),), variables))
    assert [one for one in findings if one.severity is not Severity.NOTE] == []
    for body in services(str(file), **variables).values():
        for mount in body["TaskTemplate"]["ContainerSpec"].get("Mounts") or ():
            if mount["Type"] != "volume":
                continue
            assert mount["Source"].startswith("shop_")
            is_of_member = "Task.Slot" in mount["Source"]
            assert ("recover_after_s" in json.dumps(mount)) != is_of_member


def test_new_passwords_never_replace_those_in_use(variables, tmp_path) -> None:
    again = subprocess.run([EXAMPLES / "high-availability/make-env"], cwd=tmp_path, check=False)
    assert again.returncode != 0
    assert variables["DB_PASSWORD"] in (tmp_path / ".env").read_text()


@pytest.mark.parametrize(
    "directory", sorted(path.name for path in EXAMPLES.iterdir() if path.is_dir())
)
def test_every_example_has_a_page_and_no_errors(directory: str, variables: dict[str, str]) -> None:
    assert (EXAMPLES / directory / "README.md").exists()
    source = read_source((str(EXAMPLES / directory / "docker-compose.yml"),), variables)
    assert [one for one in check(source) if one.severity is Severity.ERROR] == []


def test_the_development_stage_is_loaded() -> None:
    (web,) = services("stages/docker-compose.yml").values()
    assert web["Name"] == "stages_web"
    assert env(web) == {
        "GREETING": "Hello",
        "PYTHONUNBUFFERED": "1",
        "STAGE": "development",
        "TITLE": "The stages example",
    }
    assert [port["PublishedPort"] for port in web["EndpointSpec"]["Ports"]] == [8082]
    assert web["Mode"] == {"Replicated": {}}


def test_the_production_stage_is_loaded() -> None:
    (web,) = services(
        "stages/docker-compose.yml",
        "stages/docker-compose.production.yml",
        COMPOSE_ENV_FILES=str(EXAMPLES / "stages/production.env"),
    ).values()
    assert env(web) == {
        "GREETING": "Welcome",
        "PYTHONUNBUFFERED": "1",
        "STAGE": "production",
        "TITLE": "The stages example",
        "WORKERS": "4",
    }
    assert [port["PublishedPort"] for port in web["EndpointSpec"]["Ports"]] == [80]
    assert web["Mode"] == {"Replicated": {"Replicas": 3}}
    assert web["TaskTemplate"]["Resources"] == {"Limits": {"MemoryBytes": 64 << 20}}


def test_included_parts_are_loaded() -> None:
    made = services("parts/docker-compose.yml")
    assert sorted(made) == ["parts_front", "parts_greeter"]
    front = made["parts_front"]
    container = front["TaskTemplate"]["ContainerSpec"]
    assert container["ReadOnly"] is True
    assert container["CapabilityDrop"] == ["ALL"]
    assert container["Privileges"]["NoNewPrivileges"] is True
    assert container["Mounts"] == [
        {
            "Type": "tmpfs",
            "Target": "/tmp",
            "TmpfsOptions": {"SizeBytes": 8 << 20, "Options": [["noexec"]]},
        }
    ]
    assert front["TaskTemplate"]["Resources"]["Limits"]["Pids"] == 50
    assert env(made["parts_greeter"]) == {"GREETING": "Greetings from the included project"}
    document = json.loads(front["Labels"][EXTENSION_LABEL])
    assert document["depends_on"]["parts_greeter"] == {"condition": "service_healthy"}


def test_the_profile_adds_a_service() -> None:
    made = services("parts/docker-compose.yml", COMPOSE_PROFILES="tools")
    assert sorted(made) == ["parts_debug", "parts_front", "parts_greeter"]


def test_secrets_and_configs_come_from_variables_and_files() -> None:
    given = loaded("settings/docker-compose.yml", API_KEY="k", TITLE="T").compose
    spec = stack_spec(given)
    data = {body["Name"]: b64decode(body["Data"]) for body in (*spec.configs, *spec.secrets)}
    assert data == {
        "settings_settings": b'{"title": "T", "price": "5 $"}\n',
        "settings_motd": b"Welcome to the settings example.\n",
        "settings_api-key": b"k",
        "settings_certificate": b"not a real certificate\n",
    }
    prepare, web = sorted(spec.services, key=lambda body: str(body["Name"]))
    assert prepare["Mode"] == {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 2}}
    container = web["TaskTemplate"]["ContainerSpec"]
    files = {one["SecretName"]: one["File"] for one in container["Secrets"]}
    assert files["settings_api-key"] == {"Name": "key", "UID": "1000", "GID": "1000", "Mode": 0o400}


def test_a_missing_variable_of_a_secret_is_an_error() -> None:
    with pytest.raises(ComposeError, match="API_KEY"):
        loaded("settings/docker-compose.yml")
