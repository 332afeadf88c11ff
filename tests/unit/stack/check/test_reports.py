import json
from pathlib import Path

import jsonschema
import pytest
from msgspec.structs import replace

from stack.check.check import check
from stack.check.report import json_report, sarif_report, summary, text_report
from stack.check.rule import Severity
from stack.check.rules import RULES
from stack.cli.main import run
from stack.compose.source import Source, SourceFile
from tests.unit.stack.check.checked_projects import look

TEXT = """\
services:
  web:
    image: nginx:1.27
    pull_policy: never
    volumes: [{type: bind, source: ./conf, target: /conf, bind: {create_host_path: false}}]
"""
FOUND = check(Source((SourceFile("my file.yml", TEXT.encode()),), "/srv/shop", {}, "/home/u"))


def test_the_text_report_names_place_rule_problem_and_fix() -> None:
    lines = text_report(FOUND).splitlines()
    assert lines[0] == "my file.yml:4: warning [pull-policy]"
    assert lines[1].startswith("    services.web.pull_policy: the image must be loaded")
    assert lines[2].startswith("    instead: use pull_policy: missing")
    assert lines[3] == "my file.yml:5: error [bind-relative]"
    assert lines[-1] == "1 error, 1 warning, 0 notes"


def test_the_text_has_a_rule_once_with_all_its_places_and_json_has_each_finding() -> None:
    first = """\
        services:
          web: {image: 'a:1', pull_policy: never}
          db: {image: 'b:1', privileged: true, pid: host}
          worker: {image: 'a:1', pull_policy: never}
    """
    found = look(first, "services: {beat: {image: 'a:1', pull_policy: never}}")
    policy, access = found[:2]
    places = (
        "services.web.pull_policy (line 2), services.worker.pull_policy (line 4),"
        " services.beat.pull_policy (b.yml:1)"
    )
    assert text_report(found).splitlines() == [
        "a.yml:2: warning [pull-policy]",
        f"    {places}: {policy.message}",
        f"    instead: {policy.instead}",
        "a.yml:3: warning [node-access]",
        f"    services.db.privileged (line 3): {access.message}",
        f"    services.db.pid (line 3): {found[2].message}",
        f"    instead: {access.instead}",
        "0 errors, 5 warnings, 0 notes",
    ]
    assert [one["line"] for one in json.loads(json_report(found))["findings"]] == [2, 3, 3, 4, 1]


def test_the_text_keeps_severities_and_fixes_of_one_rule_apart() -> None:
    error = FOUND[1]
    other_fix = replace(error, path="services.db.volumes[0]", instead="another fix")
    lines = text_report([error, replace(error, severity=Severity.NOTE), other_fix]).splitlines()
    assert [line.split()[0] for line in lines[1:5]] == [
        error.path,
        "instead:",
        other_fix.path,
        "instead:",
    ]
    assert lines[4:6] == ["    instead: another fix", "my file.yml:5: note [bind-relative]"]


def test_an_empty_report_is_valid_in_every_format() -> None:
    assert (
        summary(()) == text_report(()) == "no problems found: the project can run on several nodes"
    )
    assert json.loads(json_report(())) == {
        "findings": [],
        "counts": {"error": 0, "warning": 0, "note": 0},
    }
    assert json.loads(sarif_report((), RULES, "1.0.0"))["runs"][0]["results"] == []


def test_a_json_report_has_counts_and_places() -> None:
    document = json.loads(json_report(FOUND))
    assert document["counts"] == {"error": 1, "warning": 1, "note": 0}
    one = document["findings"][1]
    assert (one["rule"], one["severity"], one["file"], one["line"]) == (
        "bind-relative",
        "error",
        "my file.yml",
        5,
    )


def test_sarif_places_each_result_and_refers_to_its_rule() -> None:
    log = json.loads(sarif_report(FOUND, RULES, "1.0.0"))
    assert log["version"] == "2.1.0"
    (job,) = log["runs"]
    driver = job["tool"]["driver"]
    assert [rule["id"] for rule in driver["rules"]] == [rule.id for rule in RULES]
    for result in job["results"]:
        assert driver["rules"][result["ruleIndex"]]["id"] == result["ruleId"]
        assert result["level"] in {"error", "warning", "note"}
        assert result["message"]["text"]
    place = job["results"][1]["locations"][0]["physicalLocation"]
    assert place["artifactLocation"]["uri"] == "my%20file.yml"
    assert place["region"]["startLine"] == 5


def _closed(required: list[str], **properties: object) -> dict[str, object]:
    return {
        "type": "object",
        "required": required,
        "properties": properties,
        "additionalProperties": False,
    }


_TEXT = _closed(["text"], text={"type": "string", "minLength": 1})
_LEVEL = {"enum": ["none", "note", "warning", "error"]}
_COUNT = {"type": "integer", "minimum": 1}
SARIF = _closed(
    ["version", "runs"],
    **{"$schema": {"type": "string", "pattern": "^https://.*sarif-schema-2.1.0.json$"}},
    version={"const": "2.1.0"},
    runs={
        "type": "array",
        "items": _closed(
            ["tool"],
            tool=_closed(
                ["driver"],
                driver=_closed(
                    ["name"],
                    name={"type": "string"},
                    semanticVersion={"type": "string"},
                    rules={
                        "type": "array",
                        "uniqueItems": True,
                        "items": _closed(
                            ["id"],
                            id={"type": "string"},
                            shortDescription=_TEXT,
                            fullDescription=_TEXT,
                            help=_TEXT,
                            defaultConfiguration=_closed([], level=_LEVEL),
                        ),
                    },
                ),
            ),
            columnKind={"enum": ["utf16CodeUnits", "unicodeCodePoints"]},
            results={
                "type": "array",
                "items": _closed(
                    ["message"],
                    ruleId={"type": "string"},
                    ruleIndex={"type": "integer", "minimum": -1},
                    level=_LEVEL,
                    message=_TEXT,
                    locations={
                        "type": "array",
                        "uniqueItems": True,
                        "items": _closed(
                            [],
                            physicalLocation=_closed(
                                ["artifactLocation"],
                                artifactLocation=_closed([], uri={"type": "string"}),
                                region=_closed([], startLine=_COUNT, startColumn=_COUNT),
                            ),
                        ),
                    },
                ),
            },
        ),
    },
)
"""The part of the SARIF 2.1.0 schema that we use, closed against anything else."""


@pytest.mark.parametrize("text", [TEXT, "", "a: [", "services: {web: {image: x, imagee: y}}"])
def test_sarif_reports_match_the_schema(text: str) -> None:
    findings = check(Source((SourceFile("<stdin>", text.encode()),), "/srv/shop", {}, "/home/u"))
    jsonschema.validate(json.loads(sarif_report(findings, RULES, "1.0.0")), SARIF)


@pytest.fixture
def project(tmp_path: Path) -> Path:
    path = tmp_path / "docker-compose.yml"
    path.write_text(TEXT)
    return path


def test_the_command_fails_on_errors_only(
    project: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["check", str(project)]) == 1
    assert "[bind-relative]" in capsys.readouterr().out
    assert run(["check", str(project), "--ignore", "bind-relative"]) == 0
    assert run(["check", str(project), "--ignore", "bind-relative", "--strict"]) == 1
    ignored = ["--ignore", "bind-relative", "--ignore", "pull-policy"]
    assert run(["check", "-c", str(project), *ignored, "--strict"]) == 0


def test_the_command_writes_json_and_sarif(
    project: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["check", str(project), "--format", "json"]) == 1
    assert json.loads(capsys.readouterr().out)["counts"]["error"] == 1
    assert run(["check", str(project), "--format", "sarif"]) == 1
    results = json.loads(capsys.readouterr().out)["runs"][0]["results"]
    place = results[0]["locations"][0]["physicalLocation"]
    assert place["artifactLocation"]["uri"] == f"file://{project}"


def test_wrong_usage_has_exit_code_2(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["check", str(tmp_path / "none.yml")]) == 2
    assert run(["check", "--ignore", "nonsense"]) == 2
    assert "unknown rule 'nonsense'" in capsys.readouterr().err


@pytest.mark.parametrize(
    "rule",
    [
        *("volume-external", "volume-anonymous", "build", "build-only", "container-name"),
        *("depends-on-condition", "healthcheck-replaces", "links", "start-order"),
        *("storage-group", "storage-stays"),
    ],
)
def test_a_rule_that_no_longer_exists_may_still_be_ignored(tmp_path: Path, rule: str) -> None:
    file = tmp_path / "compose.yml"
    file.write_text("services: {web: {image: 'nginx:1'}}")
    assert run(["check", "--ignore", rule, str(file)]) == 0
