"""Templates for --format, compared with Go's text/template and Docker's client.

`tests/compat/test_listing_templates.py` compares with Docker's client itself.
"""

import json
from pathlib import Path

import pytest

from stack.console.output.row_templates import aligned, filled_in
from stack.errors import UsageError

COLUMNS = {"ID": "ID", "Name": "NAME", "Mode": "MODE", "Ports": "PORTS"}
ROW = {
    "ID": "hx",
    "Name": "webapp",
    "Mode": "replicated",
    "Ports": "",
    "Self": True,
    "Count": 3,
    "Ratio": 1.5,
    "Labels": {"x.y": "1", "zone": "a"},
    "Items": ["b", "a"],
    "Spec": {
        "Name": "s",
        "Args": ["x", "y z"],
        "Sizes": {"k": 2},
        "Parts": [{"Target": "/a", "Port": 80}, {"Target": "/b", "Port": 0}],
    },
    "None": None,
}
RECORDED = json.loads(Path(__file__).with_name("go_templates.json").read_text())
"""What Go 1.24 with the functions of Docker's client makes of `ROW`; null where it refuses."""


@pytest.mark.parametrize("template", RECORDED)
def test_templates_give_the_same_result_as_gos(template: str) -> None:
    if RECORDED[template] is None:
        with pytest.raises(UsageError, match=r"^--format "):
            filled_in(template, [ROW], COLUMNS)
    else:
        assert filled_in(template, [ROW], COLUMNS) == f"{RECORDED[template]}\n"


def test_escaped_tabs_and_newlines_are_replaced() -> None:
    assert filled_in("{{.ID}}\\t{{.Name}}\\n.", [ROW], COLUMNS) == "hx\twebapp\n.\n"


def test_json_of_a_row_has_sorted_members() -> None:
    row = {"Name": "é<", "ID": "1", "Self": False, "Labels": "a=b"}
    text = '{"ID":"1","Labels":"a=b","Name":"é<","Self":false}\n'
    assert filled_in("{{json .}}", [row], COLUMNS) == text


@pytest.mark.parametrize(
    ("template", "problem"),
    [
        ("{{.Nope}}", "unknown field '.Nope': expected one of ID, Name"),
        ("{{.Name.X}}", "unknown field '.Name.X'"),
        ("{{.Name", "a template is opened by {{ and never closed"),
        ("{{foo .Name}}", "unknown function 'foo': expected one of and, eq"),
        ('{{template "x"}}', "{{template}} is not supported"),
        ("{{(.Name}}", "unclosed left parenthesis near '(.Name'"),
        ("{{.Name ?}}", "unexpected character in an action near '?'"),
        ("{{.Name 1}}", "can't give an argument to what is no function near '.Name'"),
        ('{{split .Name "a" | join "-"}}', "expected []string; got string near 'join'"),
        ("{{truncate .Name}}", "wrong number of arguments for truncate"),
        ("{{pad .Name 99999999999 1}}", "expected a number from 0 to 4000000 near 'pad'"),
        ("raw", "raw is not supported: use table, json or a template"),
    ],
)
def test_an_invalid_template_is_explained(template: str, problem: str) -> None:
    with pytest.raises(UsageError) as caught:
        filled_in(template, [ROW], COLUMNS)
    assert problem in str(caught.value)


def test_functions_do_not_apply_to_headings() -> None:
    table = filled_in(
        'table {{lower .Name}}\\t{{.Label "my-key"}}\\t{{json .Self}}', [ROW], COLUMNS
    )
    assert table.splitlines() == [
        "NAME      my key    SELF",
        "webapp              true",
    ]
    assert filled_in("table {{.ID}}", [], COLUMNS) == "ID\n"


def test_columns_of_consecutive_lines_are_aligned() -> None:
    assert aligned("a\tb\tc\nlonger than ten\tb\n\nx\ty\n") == (
        "a                 b         c\nlonger than ten   b\n\nx         y\n"
    )
