"""An error in a file names its cause and its line, and no value."""

import pytest

from stack.errors import ComposeError
from tests.unit.stack.project import load_texts

WEB = "services:\n  web:\n    image: i\n"
VARIABLES = f"{WEB}    environment:\n      "


def error_of(text: str) -> str:
    with pytest.raises(ComposeError) as caught:
        load_texts(text)
    assert "hush" not in str(caught.value)
    return str(caught.value)


@pytest.mark.parametrize(
    "title",
    [
        "My shop", "$ cat compose.yaml", "me@host:~/shop$ cat c.yml", "host:~$ cat c.yml",
        "[root@host ~]# cat c.yml", "PS C:\\> cat c.yml", "**compose.yaml**", "Shop\n====",
        "Shop\n# comment", "// compose.yaml", "Here is the file:",
    ],
)  # fmt: skip
def test_a_title_or_prompt_is_named_at_its_own_line(title: str) -> None:
    said = error_of(f"# first\n{title}\n\n{WEB}")
    assert said.startswith("a.yml:2: ")
    assert "a title or a prompt" in said


@pytest.mark.parametrize(
    ("text", "line", "cause"),
    [
        (f"```yaml\n{WEB}```\n", 1, "a Markdown code fence"),
        (f"{WEB}```\n", 4, "a Markdown code fence"),
        (f"~~~\n{WEB}~~~\n", 1, "a Markdown code fence"),
        (f"{WEB}me@host:~$\n", 4, "neither 'key: value' nor '- item'"),
        ("services:\u00a0\n  web: {image: i}", 1, "':' is followed by a no-break space"),
        ("services:\n  web:\n    image:\u00a0hush", 3, "':' is followed by a no-break space"),
        (f"{WEB}    user:\u00a0hush\n    tty: true", 4, "':' is followed by a no-break space"),
        (f"{WEB}    user\u00a0: hush", 4, "it ends with a no-break space"),
        (f"{WEB}    dns:\n      - a\n      -\u00a0hush", 6, "'-' is followed by a no-break space"),
        (f"{WEB}    ports:\n      -\u2003hush", 5, "'-' is followed by U+2003"),
        (f'version:"3"\n{WEB}', 1, "no space after the colon"),
        (f"{WEB}    user:hush\n    tty: true", 4, "no space after the colon"),
        ("services:\n  web:\n    image:hush", 3, "put a space after the ':'"),
        (f"{WEB}      user: hush", 4, "indent both alike"),
        (f"{WEB}   user: hush", 4, "check the indentation"),
        (f"{WEB}\tuser: hush", 4, "indent with spaces, not tabs"),
        (f"{VARIABLES}A=hush\n      B=2", 5, "begin each line with '- '"),
        (f"{VARIABLES}A=hush\n      B: 2", 5, "neither 'key: value' nor '- item'"),
        (f"{VARIABLES}- A: hush", 5, "write NAME=VALUE"),
        (f'{VARIABLES}A: "hush\n      B: 2\n', 5, "close the quote"),
        (f'{VARIABLES}A: "C:\\hush"', 5, "use single quotes"),
        (f"{WEB}    pull_policy: allways", 4, "weekly or every_12h (did you mean 'always'?)"),
        (f"{WEB}    container_name: x", 4, "expected a letter or digit"),
        (f"{WEB}    gpus: [{{count: many}}]", 4, "expected all or a number"),
    ],
)
def test_a_slip_is_named_at_its_line(text: str, line: int, cause: str) -> None:
    said = error_of(text)
    assert said.startswith(f"a.yml:{line}:")
    assert cause in said


@pytest.mark.parametrize(
    "value",
    [
        "*", "*.hush", "*/5 * * * *", "*hush", "&", "%hush", "@hush", "`hush`", "!hush^", "!a!hush",
        ">hush", "|hush", "-", "?", ",hush", "{{ hush }}", "[a] hush", '"a"hush', "a: hush",
        "&hush.1",
    ],
)  # fmt: skip
def test_a_value_that_needs_quotes_is_told_so(value: str) -> None:
    said = error_of(f"{VARIABLES}A: {value}\n      B: 1\n")
    assert said.startswith("a.yml:5:")
    assert "in quotes" in said
    assert "tabs" not in said


def test_an_undefined_alias_is_not_shown_by_the_parser_for_repeated_anchors() -> None:
    assert "undefined alias" in error_of("x-a: &a 1\nx-b: &a 2\nx-c: *hush\n")


@pytest.mark.parametrize("name", ["hush.app", "hush/app", "hush+1", "hush@app", ".hush"])
def test_an_anchor_with_other_characters_is_told_the_allowed_ones(name: str) -> None:
    said = error_of(f"x-a: &{name}\n  user: a\n{WEB}    <<: *{name}\n")
    assert said.startswith("a.yml:1:")
    assert said.endswith("only A-Z, a-z, 0-9, - and _: rename the anchor and its aliases")
