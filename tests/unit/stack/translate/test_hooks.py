"""Hooks become a part of the extension label; a step contains its differences from the service."""

import json
from typing import Any

import pytest

from stack.engine_api.well_known import EXTENSION_LABEL
from stack.errors import ComposeError
from stack.translate.stack_spec import stack_spec
from tests.unit.stack.project import load_texts

SERVICE = """
services:
  app:
    image: myapp:1
    entrypoint: /entry.sh
    command: serve
    user: "1000"
    environment: {{A: 1, B: 2}}
    mem_limit: 100M
    cpus: 0.5
    privileged: true
    secrets: [key]
    volumes: ["data:/data:ro"]
    {}
volumes: {{data: }}
secrets: {{key: {{external: true}}}}
"""


def document(line: str) -> dict[str, Any]:
    (service,) = stack_spec(load_texts(SERVICE.format(line), stack="st").compose).services
    found: dict[str, Any] = json.loads(service["Labels"][EXTENSION_LABEL])
    return found


def step(text: str) -> dict[str, Any]:
    (found,) = document(f"pre_start: [{{{text}}}]")["pre_start"]
    assert isinstance(found, dict)
    return found


def test_a_step_contains_only_its_differences() -> None:
    assert step("command: migrate") == {
        "container": {"privileged": True},
        "template": {"ContainerSpec": {"Args": ["migrate"]}},
    }


def test_a_warning_about_an_inherited_setting_is_given_once() -> None:
    text = SERVICE.replace("command: serve", "command: a && b")
    loaded = load_texts(text.format("pre_start: [{user: root}, {command: c && d}]"), stack="st")
    assert [notice.text.partition(":")[0] for notice in loaded.notices] == [
        "services.app.command",
        "services.app.pre_start[1].command",
    ]


def test_a_step_with_another_image_inherits_neither_command_nor_user() -> None:
    assert step("image: 'migrator:2'")["template"] == {
        "ContainerSpec": {"Args": None, "Command": None, "Image": "migrator:2", "User": None}
    }


def test_variables_are_merged_and_scalars_replaced() -> None:
    found = step("command: a, user: root, privileged: false, environment: {B: 3, C: 4}")
    assert found == {
        "environment": {"B": "3", "C": "4"},
        "template": {"ContainerSpec": {"Args": ["a"], "User": "root"}},
    }


def test_a_step_can_replace_a_mount_of_the_service() -> None:
    container = step("command: a, volumes: ['data:/data', './x:/x']")["template"]["ContainerSpec"]
    assert [(m["Source"], m["Target"], m.get("ReadOnly")) for m in container["Mounts"]] == [
        ("st_data", "/data", None),
        ("/srv/shop/x", "/x", None),
    ]


def test_a_step_inherits_limits_unless_it_sets_them() -> None:
    limits = step("command: a, mem_limit: 200M")["template"]["Resources"]["Limits"]
    assert limits == {"MemoryBytes": 200 << 20, "NanoCPUs": 500_000_000}


def test_hooks_in_the_container_are_translated() -> None:
    hook = (
        "[{command: 'warm up', user: root, privileged: true, working_dir: /x, environment: [A=1]}]"
    )
    assert document(f"post_start: {hook}")["post_start"] == [
        {
            "command": ["warm", "up"],
            "environment": {"A": "1"},
            "privileged": True,
            "user": "root",
            "working_dir": "/x",
        }
    ]
    assert document("pre_stop: [{command: [bye]}]")["pre_stop"] == [{"command": ["bye"]}]


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        (
            "pre_start: [{command: a, network_mode: host}]",
            r"pre_start\[0\]\.network_mode: not supported",
        ),
        ("pre_start: [{command: a, secrets: [key]}]", r"pre_start\[0\]\.secrets: not supported"),
        ("pre_start: [{command: a, ports: ['80']}]", r"pre_start\[0\]: unknown key .ports"),
        ("pre_start: [{volumes: ['gone:/x']}]", r"pre_start\[0\]\.volumes\[0\]: undefined volume"),
        ("pre_start: [{user: !reset null}]", r"pre_start\.user: !reset is not supported in a step"),
        ("post_start: [{user: root}]", "missing key 'command'"),
    ],
)
def test_unsupported_settings_of_hooks_are_rejected(line: str, problem: str) -> None:
    with pytest.raises(ComposeError, match=problem):
        document(line)
