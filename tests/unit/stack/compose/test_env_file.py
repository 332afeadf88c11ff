"""The grammar of .env files."""

import tracemalloc
from collections.abc import Callable, Mapping

import pytest

from stack.compose.env_file import read_env_text, read_raw_env_text
from stack.compose.tree import Notice
from stack.errors import ComposeError


def read(
    text: str,
    environment: Mapping[str, str] = {},
    fallback: Callable[[str], str | None] | None = None,
) -> tuple[dict[str, str], list[str]]:
    """The values of a file, and the warnings about it."""
    notices: list[Notice] = []
    values = read_env_text(text, ".env", environment, fallback, warn=notices.append)
    return values, [str(one) for one in notices]


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("A=1\nB = two words \n", {"A": "1", "B": "two words"}),
        ("# c\n\nexport A=1 # c\nB=a#b\n", {"A": "1", "B": "a#b"}),
        ("A=1\r\nB=2\r\n", {"A": "1", "B": "2"}),
        ("A: 1\nB=\n", {"A": "1", "B": ""}),
        ("A='$X \\n # c' # rest\n", {"A": "$X \\n # c"}),
        ('A="l1\nl2\\t\\"q\\" \\$X"# rest\nB=2', {"A": 'l1\nl2\t"q" $X', "B": "2"}),
        ("A=1\nB=$A-${NO:-d}-$SHELL_VAR\n", {"A": "1", "B": "1-d-s"}),
        ("SHELL_VAR=x\nB=$SHELL_VAR\n", {"SHELL_VAR": "x", "B": "s"}),
        ("SHELL_VAR\nNO\n", {"SHELL_VAR": "s"}),
        ("A=1\nA=2\n", {"A": "2"}),
        ("A=p$$w\\n\n", {"A": "p$w\\n"}),
        ("", {}),
    ],
)
def test_valid_lines_are_parsed(text: str, values: dict[str, str]) -> None:
    assert read(text, {"SHELL_VAR": "s"}) == (values, [])


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("A=1\nB C=2\n", ".env:2: whitespace in the key"),
        ("\n=1\n", ".env:2: expected KEY=value"),
        ("A='1\n", ".env:1: A: unclosed quote '"),
        ("A=${B:?why}\n", ".env:1: A: required variable B is missing a value: why"),
        (
            "\nA='it's'\n",
            ".env:2: A: text after the closing quote: write \\' for a ' in the value",
        ),
        (
            'A="a"b # c\n',
            '.env:1: A: text after the closing quote: write \\" for a " in the value',
        ),
    ],
)
def test_an_error_names_the_line_and_not_the_value(text: str, message: str) -> None:
    with pytest.raises(ComposeError) as caught:
        read(text)
    assert str(caught.value) == message


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("A=#c", "#c"), ("A= # c", "# c"), ("A=x # c", "x"), ("A=x# c", "x# c"), ("A=x\t# c", "x\t# c"),
        (r'A="\0101\a\t\""', 'A\a\t"'), (r'A="\$X\x"', r"$X\x"), (r"A=a\nb", r"a\nb"), ("A: 'x'", "x"),
    ],
)  # fmt: skip
def test_values_equal_those_of_docker_compose(text: str, value: str) -> None:
    assert read(text)[0] == {"A": value}


def test_outer_variables_have_the_lowest_precedence() -> None:
    behind = {"A": "behind", "B": "behind"}
    text = "A=1\nC=$A-$B-$S"
    assert read(text, {"S": "shell"}, behind.get)[0]["C"] == "1-behind-shell"


def test_an_unset_variable_is_a_warning_with_its_line_and_no_value() -> None:
    values, warnings = read("A=1\n# $X\nPW=s3cr$et!x\nB='$et'\nC=$$et\nD=${no-}\nE=\"$et\"\n")
    assert values == {"A": "1", "PW": "s3cr!x", "B": "$et", "C": "$et", "D": "", "E": ""}
    remedy = "for a literal dollar sign write $$, or put the value in single quotes"
    assert warnings == [
        f".env:3: PW: the value has a variable that is not set, defaulting to an empty string: {remedy}",
        f".env:7: E: the value has a variable that is not set, defaulting to an empty string: {remedy}",
    ]


def test_raw_lines_are_literal() -> None:
    text = '# c\nA="1"\nB=$A # x\nC\nD\n\n E=\n'
    assert read_raw_env_text(text, "x.env", {"C": "c"}.get) == {
        "A": '"1"', "B": "$A # x", "C": "c", "E": "",
    }  # fmt: skip
    with pytest.raises(ComposeError, match=r"x\.env:1: expected KEY=value"):
        read_raw_env_text("A B=1", "x.env", {}.get)


@pytest.mark.slow
def test_a_file_with_many_lines_is_read_in_linear_time() -> None:
    assert len(read("A\nB=1\n" * 400_000, {"A": "1"})[0]) == 2
    assert len(read("A=$X\n" * 20_000)[1]) == 20_000


def test_nested_values_cannot_exhaust_the_memory() -> None:
    text = "A=" + 1000 * "x" + "\n" + "".join(f"{b}={1000 * f'${a}'}\n" for a, b in ("AB", "BC"))
    with pytest.raises(ComposeError, match=r"\.env:3: C: .* more than 67108864 characters"):
        read(text)
    with pytest.raises(ComposeError, match=r"\.env:\d+: B\d+: .* more than 67108864 characters"):
        read("A=" + 1000 * "x" + "\n" + "".join(f"B{n}={1000 * '$A'}\n" for n in range(70)))


def test_a_long_quoted_value_takes_little_memory() -> None:
    text = f"A='{'x' * 1_000_000}'"
    tracemalloc.start()
    try:
        assert len(read(text)[0]["A"]) == 1_000_000
        assert tracemalloc.get_traced_memory()[1] < 10_000_000
    finally:
        tracemalloc.stop()
