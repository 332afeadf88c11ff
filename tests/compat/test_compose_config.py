"""Compose files mean the same as for docker-compose, compared with recordings of 5.5.1."""

import json
import os
from typing import Any

import pytest

from stack.compose.render import escaped, render
from stack.compose.resolve import Options, resolve
from stack.compose.source import read_source
from stack.errors import StackError
from tests.compat.compose_differences import DIFFERENCES, comparable
from tests.compat.compose_recorder import SHELL, Case, ask, cases, placed, recorded


def ours(case: Case) -> dict[str, Any]:
    try:
        source = read_source(tuple(str(file) for file in case.files), {**SHELL, **case.environment})
        resolved = resolve(source, Options(profiles=case.profiles))
        shown = escaped(render(resolved.root, extensions=False))
    except StackError as error:
        return {"error": str(error)}
    return {"config": json.loads(placed(json.dumps(shown)))}


@pytest.mark.parametrize("name", sorted(cases()))
def test_a_file_has_the_same_meaning_as_for_docker_compose(name: str) -> None:
    case = cases()[name]
    wanted, found = comparable(recorded(case), ours(case))
    if "error" in wanted and "error" in found:
        assert found["error"]
        wanted = found
    if name in DIFFERENCES:
        assert found != wanted, f"{name}: no longer different, take it off the list"
    else:
        assert found == wanted


@pytest.mark.skipif("DOCKER_COMPOSE" not in os.environ, reason="DOCKER_COMPOSE names no program")
def test_the_recordings_equal_the_output_of_docker_compose() -> None:
    wrong = []
    for name, case in cases().items():
        said, known = ask(os.environ["DOCKER_COMPOSE"], case), recorded(case)
        # The words of some errors change from run to run.
        if said != known and not ("error" in said and "error" in known):
            wrong.append(name)
    assert not wrong
