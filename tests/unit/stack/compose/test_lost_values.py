"""Values that are lost by the way they are written get a warning that does not show them."""

from pathlib import Path

import pytest

from stack.cli.main import run
from stack.compose.env_file import read_env_text
from stack.compose.tree import Notice
from tests.unit.stack.project import load_texts

WEB = "services:\n  web:\n    image: i\n    "


@pytest.mark.parametrize(
    ("written", "said"),
    [
        ('environment: ["PW: hush"]', "environment: the value is read as part of the name: write PW=VALUE"),
        ('environment: ["PW:hush"]', "write PW=VALUE"),
        ('environment: ["PW hush"]', "write NAME=VALUE"),
        ('environment: ["hush hush"]', "write NAME=VALUE"),
        ('environment: ["PW: hush=="]', "write PW=VALUE"),
        ('environment: ["PW: ${SET}"]', "write PW=VALUE"),
        ('environment: ["URL:pg://u:hush@db?ssl=1"]', "write URL=VALUE"),
        ("environment: {PW=hush}", "write 'PW: VALUE'"),
        ("environment: {'PW:hush'}", "write 'PW: VALUE'"),
        ('labels: ["a.b: hush"]', "labels: the value is read as part of the name: write a.b=VALUE"),
        ('deploy: {labels: ["a.b: hush"]}', "deploy.labels: the value"),
        ('post_start: [{command: a, environment: ["PW: hush"]}]', "post_start[0].environment: the"),
        ("environment: {PW: !hush }", "environment.PW: YAML drops a first word"),
        ("environment: {PW: !!hush }", "environment.PW: YAML drops"),
        ("environment: {PW: &hush }", "environment.PW: YAML drops"),
        ("environment: {PW: !hush hush}", "environment.PW: YAML drops"),
        ("environment: {x-pw: !hush }", "environment.x-pw: YAML drops"),
        ("labels: {\u00e4: \u00f6, b: ! hush}", "labels.b: YAML drops"),
        ("healthcheck: {test: ! grep hush}", "healthcheck.test: YAML drops"),
        ("command: [a, !hush b]", "command[1]: YAML drops"),
        ("dns: !hush [1.1.1.1]", "dns: unknown tag, which has no effect: write !reset or !override"),
    ],
)  # fmt: skip
def test_a_lost_value_is_reported_at_its_line(written: str, said: str) -> None:
    (notice,) = load_texts(WEB + written, environment={"SET": "hush"}).notices
    assert str(notice).startswith("a.yml:4: services.web.")
    assert said in notice.text
    assert "hush" not in notice.text
    assert not notice.harmless


def test_a_value_is_reported_where_it_is_written_if_a_service_uses_it() -> None:
    text = f"x-a: &a\n  PW: !hush\n  COLOR: #fff\nx-b: !Ref b\n{WEB}environment: {{<<: *a}}"
    loaded = load_texts(text)
    assert [notice.mark.line for notice in loaded.notices] == [2, 3]
    assert loaded.compose.services[0].environment["PW"] == ""  # as for Compose


@pytest.mark.parametrize(
    "written",
    [
        'environment: [PASSED, "A=b: c", "Logging:Level=Debug", "Section:Empty=", "U=http://a"]',
        'environment: ["Section:Set", "${NAME:-A}=1", "${PAIR:-A=b c}", "A_${X:-b}"]',
        'environment: {PASSED: , "Logging:Level": Debug, A: "!a", B: a!b, C: "&c", D: "#d"}',
        "environment:\n      A: # from the shell\n      SET: #optional\n      B: b #note",
        "environment: {A: &a b, B: *a, C: !!str 1, D: !reset , E: !override e}",
        "environment: !override {A: b}",
        'environment: !reset ["A: b"]',
        'labels: [flag, "org:flag", "two words", "rule=Host(`a`) && !Path(`/b`)"]',
        "command: |\n      ! grep a\n      PW: !b",
        "networks:\n      default: #main",
        "x-tool: {a: !Ref b, environment: ['A: b']}",
    ],
)
def test_what_is_meant_gets_no_warning(written: str) -> None:
    assert not load_texts(WEB + written, environment={"Section:Set": "1", "SET": "1"}).notices


@pytest.mark.parametrize(
    ("line", "value", "is_reported"),
    [
        ("A=    # hush", "# hush", True),
        ("A=\t#hush", "#hush", True),
        ("A=# hush", "# hush", True),
        ("A=b\t# hush", "b\t# hush", True),
        ("A=#fff", "#fff", False),
        ("A=b#c # d\t# e", "b#c", False),
        ('A=""\t# later', "", False),
        ("A= '# b'", "# b", False),
    ],
)
def test_a_comment_that_becomes_a_value_of_an_env_file_is_reported(
    line: str, value: str, is_reported: bool
) -> None:
    notices: list[Notice] = []
    assert read_env_text(f"B=1\n{line}\n", ".env", {}, warn=notices.append)["A"] == value
    said = ".env:2: A: the comment becomes part of the value"
    assert [str(notice)[: len(said)] for notice in notices] == [said] * is_reported
    assert "hush" not in str(notices)


@pytest.mark.parametrize(
    ("command", "code"), [(["config", "-q"], 2), (["deploy", "--dry-run"], 2), (["check"], 1)]
)
def test_lost_values_of_all_files_are_errors_with_strict(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str],
    command: list[str], code: int,
) -> None:  # fmt: skip
    monkeypatch.chdir(tmp_path)
    Path(".env").write_text("KEY=  # hush\n")
    Path("compose.yaml").write_text(
        "include: [in.yml]\nservices: {a: {extends: {file: base.yml, service: b}}}"
    )
    Path("in.yml").write_text(WEB + 'environment: ["PW: hush"]')
    Path("base.yml").write_text("services:\n  b: {image: i, environment: {PW: !hush }}")
    assert run(["-H", f"unix://{tmp_path}/none", *command, "--strict"]) == code
    said = "".join(capsys.readouterr())
    assert all(place in said for place in (".env:1", "in.yml:4", "base.yml:2"))
    assert "hush" not in said
