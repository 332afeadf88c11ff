"""Requests for hooks, and the hooks that a node forbids."""

import pytest
from msgspec.structs import replace

from cluster.errors import PermissionDenied
from cluster.executor.hooks import check_hooks, exec_payload, shown_lines
from cluster.executor.images.task_images import image_user
from cluster.executor.payloads.template_context import TemplateContext
from cluster.model.nodes.node import NodeDescription
from cluster.model.services.service import TaskExtensions
from cluster.model.tasks.hooks import step_task
from stack.engine_api.extensions import Hook, PreStartStep
from tools.support.builders import make_service, make_task

TASK = make_task(
    "t1",
    make_service(
        "web",
        image="registry.example:5000/web:1",
        steps=[
            PreStartStep(),
            PreStartStep(template={"ContainerSpec": {"Image": "busybox:1"}}),
            PreStartStep(template={"ContainerSpec": {"Image": "registry.example:5000/tools:1"}}),
        ],
    ),
    slot=1,
)


def test_each_step_pulls_its_image_as_its_own_user() -> None:
    users = {image_user(TASK), *(image_user(step_task(TASK, number)) for number in range(3))}
    assert len(users) == 4


def test_templates_of_a_step_have_the_values_of_its_task() -> None:
    text = "{{.Task.ID}} {{.Task.Name}} {{.Task.Slot}}"
    filled = [
        TemplateContext(task, NodeDescription()).fill(text, "x")
        for task in (TASK, step_task(TASK, 0))
    ]
    assert filled == ["t1 web.1.t1 1"] * 2


def test_a_hook_becomes_an_exec_request() -> None:
    hook = Hook(command=("a", "b"), user="root", environment={"A": "1"}, working_dir="/x")
    assert exec_payload(hook) == {
        "AttachStdout": True,
        "AttachStderr": True,
        "Cmd": ["a", "b"],
        "Env": ["A=1"],
        "Privileged": False,
        "User": "root",
        "WorkingDir": "/x",
    }


def test_a_node_can_forbid_privileged_hooks() -> None:
    extensions = TaskExtensions(pre_stop=(Hook(command=("a",), privileged=True),))
    task = replace(TASK, spec=replace(TASK.spec, extensions=extensions))
    check_hooks(task, frozenset({"devices"}))
    with pytest.raises(PermissionDenied, match="forbids privileged pre_stop hooks"):
        check_hooks(task, frozenset({"privileged"}))


def test_the_last_lines_of_output_are_joined() -> None:
    assert shown_lines(b"") == ""
    assert shown_lines(b"".join(b"line %d\n\n" % n for n in range(9))) == (
        "line 4 | line 5 | line 6 | line 7 | line 8"
    )
    assert len(shown_lines(b"x" * 5000)) == 1000


def test_shown_output_has_no_colours_or_control_characters() -> None:
    output = "\x1b[1;31mred\x1b[0m\x00\x07\tno\u202e\x9b\r50%\r\n\x1b\n".encode() + b"\xff"
    assert shown_lines(output) == "red no | 50% | \ufffd"
