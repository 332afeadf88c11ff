"""All violations of the Compose Specification are found, and none in valid files."""

from pathlib import Path
from textwrap import dedent

import pytest

from stack.check.check import check
from stack.check.rule import Severity
from stack.check.specification import violations
from stack.compose.resolve import resolve
from stack.compose.source import Source, SourceFile
from stack.errors import StackError

CORPUS = Path(__file__).parents[3] / "compat" / "compose"


def source(*texts: str, **environment: str) -> Source:
    names = (f"{chr(ord('a') + number)}.yml" for number, _ in enumerate(texts))
    files = (SourceFile(name, dedent(text).encode()) for name, text in zip(names, texts, strict=True))  # fmt: skip
    return Source(tuple(files), "/srv/shop", environment, "/home/u")


def found(*texts: str, **environment: str) -> list[str]:
    return [f"{place.mark}: {place.path}: {message}" for place, message in violations(source(*texts, **environment))]  # fmt: skip


WRONG = """\
    services:
      web:
        imagee: nginx
        ports: [{target: 80, publishd: 80}, [a]]
        environment: 5
        deploy: {update_config: {order: up}}
        oom_score_adj: 5000
      a b: {image: i}
    secrets: {a: {file: x, fil: y}}
"""


def test_every_violation_has_its_line() -> None:
    assert sorted(found(WRONG)) == [
        "a.yml:3: services.web: unknown key 'imagee' (did you mean 'image'?)",
        "a.yml:4: services.web.ports[0]: unknown key 'publishd' (did you mean 'published'?)",
        "a.yml:4: services.web.ports[1]: must be a number, a string or a mapping, not a list",
        "a.yml:5: services.web.environment: must be a mapping or a list, not a number (5)",
        "a.yml:6: services.web.deploy.update_config.order: invalid value: expected start-first or stop-first",
        "a.yml:7: services.web.oom_score_adj: invalid value: maximum is 1000",
        "a.yml:8: services: invalid name 'a b': use letters, digits, '.', '_' and '-'",
        "a.yml:9: secrets.a: unknown key 'fil' (did you mean 'file'?)",
    ]


def test_the_loaders_error_is_reported_once_beside_the_other_violations() -> None:
    wrong = [one for one in check(source(WRONG)) if one.rule in {"not-loaded", "specification"}]
    assert [one.rule for one in wrong].count("not-loaded") == 1
    assert len(wrong) == 8
    assert {one.severity for one in wrong} == {Severity.ERROR}


def test_a_violation_that_a_deployment_accepts_is_a_warning() -> None:
    findings = check(source("services: {web: {image: 'i:1', mem_limit: 0.5}}"))
    assert [(one.rule, one.severity) for one in findings] == [("specification", Severity.WARNING)]


def test_variables_overrides_and_quoted_numbers_are_valid() -> None:
    first = "services: {web: {image: $I, ports: ['80'], cap_add: [A, A], init: '$YES', depends_on: {db: {condition: service_started}}}}"
    second = "services: {web: {ports: !reset null, image: , depends_on: {db: {required: false}}}}"
    assert found(first, second, I="nginx", YES="yes") == []


@pytest.mark.slow
def test_no_accepted_file_violates_the_specification() -> None:
    wrong, accepted = [], 0
    for path in sorted(CORPUS.rglob("*.yml")):
        files = (SourceFile(path.name, path.read_bytes()),)
        project = Source(files, str(path.parent), {"E": "1", "EMPTY": ""})
        try:
            resolve(project)
        except StackError:
            continue
        accepted += 1
        wrong += [f"{place.mark}: {message}" for place, message in violations(project)]
    assert wrong == []
    assert accepted > 300
