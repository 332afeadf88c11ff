import json
from pathlib import Path

import pytest

from cluster.errors import ClusterError, InvalidArgument, NotFound
from cluster.executor.payloads.template_context import TemplateContext
from cluster.model.nodes.node import NodeDescription
from cluster.model.placement import Platform
from cluster.model.tasks.task_templates import NAMES, check, check_file, fill_file
from stack.engine_api.go_template.builtin_functions import text_of
from stack.engine_api.go_template.execution import Execution
from stack.engine_api.go_template.parser import parse
from stack.engine_api.go_template.values import Record, UnfitValue, Value
from tests.unit.cluster.executor.tasks import a_task

RECORDED = json.loads(Path(__file__).with_name("go_templates.json").read_text())
"""What Go 1.24 makes of templates with the data below; null where it refuses them."""

TEMPLATES = TemplateContext(
    a_task(service_labels={"team": "blue", "a.b": "dotted", "empty": ""}),
    NodeDescription(hostname="h1", platform=Platform(architecture="x86_64", os="linux")),
)
CONTENT = {"secret pass": "hush", "config /part": "part\n"}
VARIABLES = {"A": "one", "Q": 'a "b" <c> é'}


def _content(kind: str, target: str) -> str:
    if f"{kind} {target}" not in CONTENT:
        raise NotFound(target)
    return CONTENT[f"{kind} {target}"]


def _filled(text: bytes, *, is_secret: bool = False) -> bytes:
    functions = {
        "env": lambda name: VARIABLES.get(name, ""),
        "secret": lambda target: _content("secret", target),
        "config": lambda target: _content("config", target),
    }
    return fill_file(text, "config c", TEMPLATES.data, functions, is_secret=is_secret)


@pytest.mark.parametrize("text", RECORDED)
def test_templates_give_the_same_result_as_gos(text: str) -> None:
    if RECORDED[text] is None:
        with pytest.raises(ClusterError):
            _filled(text.encode())
    else:
        assert _filled(text.encode()).decode(errors="replace") == RECORDED[text]
        check_file(text.encode(), "Data", is_secret=False)


@pytest.mark.parametrize("name", NAMES)
def test_every_accepted_name_can_be_filled_in(name: str) -> None:
    text = f"{{{{{name}}}}}"
    check(text, "here")
    assert "{{" not in TemplateContext(a_task(), NodeDescription()).fill(text, "here")


def test_labels_are_accepted_whether_they_exist_or_not() -> None:
    check('{{.Service.Labels.a}} {{index .Service.Labels "b"}}', "here")
    assert TEMPLATES.fill("{{.Service.Labels.none}}", "here") == ""


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{{.Bad}}", "here: {{.Bad}} is unknown; there are .Service.ID"),
        ("{{upper .Task.ID}}", "here: {{upper …}} is unknown; there are and, eq, ge"),
        ('{{env "A"}}', "here: {{env …}} is unknown; there are and"),
        ("a\n {{with .Task}}{{.Color}}{{end}}", "here, line 2, column 18: {{.Color}} is unknown"),
        ('{{if eq .Task.Slot "1"}}{{.Bad}}{{end}}', "here: {{.Bad}} is unknown"),
        ('{{if eq .Task.Slot "1"}}{{else}}{{.Bad}}{{end}}', "{{.Bad}} is unknown"),
        ("{{if eq .Task.Slot 1}}{{end}}", "incompatible types for comparison: string and int"),
        ("{{if .Task.Slot}}a", "here: {{if}} has no {{end}}"),
        ('{{define "a"}}{{end}}', "here: {{define}} is not supported"),
        ("{{1e400}}", "here: bad number syntax"),
        ("{{" + "(" * 1000, "nested more than 50 times"),
        ("{{.}}" * 10_000, "a template has at most 20000 words"),
    ],
)
def test_a_template_that_is_invalid_for_every_task_is_rejected(text: str, message: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        check(text, "here")
    assert message in str(caught.value)


@pytest.mark.parametrize(
    "text",
    [
        "{{slice .Task.ID 0 12}}",
        "{{slice .Service.Labels.team 0 2}}",
        "{{with and .Service.Labels.team .Task}}{{.ID}}{{end}}",
    ],
)
def test_a_template_that_depends_on_the_task_is_accepted(text: str) -> None:
    check(text, "here")


@pytest.mark.parametrize(
    "text",
    [
        "{{range 1000000000000}}{{end}}",
        '{{$x := "aaaa"}}{{range 100}}{{$x = print $x $x}}{{end}}',
        '{{$x := "aaaa"}}{{range 100}}{{$x = printf "%[1]s%[1]s" $x}}{{end}}',
        '{{printf "%s" 1}}'.replace("%s", "%999999[1]d" * 100),
    ],
)
def test_the_output_of_a_template_is_limited(text: str) -> None:
    with pytest.raises(InvalidArgument, match="too long a text"):
        TEMPLATES.fill(text, "here")


def test_checking_a_template_makes_no_long_texts() -> None:
    text = '{{$x := "aaaa"}}' + "{{$x = print $x $x}}{{$y := note $x}}" * 20
    lengths: list[int] = []

    def note(value: Value) -> Value:
        lengths.append(len(text_of(value)))
        return ""

    with pytest.raises(UnfitValue, match="too long a text"):
        parse(text, {"note": (note, 1, 1)})(Execution(Record({}), tried=text))
    assert lengths[:2] == [8, 16]
    assert lengths[-1] < 10_000
    check('{{printf "%200s" .Task.ID}}', "here")


@pytest.mark.parametrize(
    "text", ["{{.hush}}", "{{hush 1}}", "{{hush}}", '{{printf "hush}}', "{{hush!"]
)
def test_an_error_does_not_show_a_secret(text: str) -> None:
    with pytest.raises(InvalidArgument, match="Data: ") as checked:
        check_file(text.encode(), "Data", is_secret=True)
    with pytest.raises(InvalidArgument, match="config c: ") as filled:
        _filled(text.encode(), is_secret=True)
    assert "hush" not in f"{checked.value}{filled.value}"


def test_binary_data_is_kept_in_files_and_replaced_in_settings() -> None:
    assert _filled(b"\xff{{.Task.Slot}}\xfe") == b"\xff2\xfe"
    assert TEMPLATES.fill(r'{{"\xff"}}', "here") == "\N{REPLACEMENT CHARACTER}"
