"""The documents are correct: printed blocks, links, paths and commands are checked.

``pytest tests/architecture --rewrite`` rewrites the blocks; review the difference.
"""

import ast
import re
import shlex
import textwrap
import tomllib
import typing
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import click
import msgspec
import pytest

from cluster.api.payloads.services import SINCE
from cluster.daemon.feature_list import FEATURES
from cluster.daemon.roles.leader_duties import all_reconcilers
from cluster.metrics import of_containers, of_leader, of_managers, of_nodes
from cluster.model.tasks.task_state import DESIRED_ORDER, TRANSITIONS, TaskState, Writer
from cluster.scheduler.filters import FILTERS
from stack.check.rules import RULES
from stack.cli.root_command import cli
from stack.compose.keys import Key, Status
from stack.deploy.events import AnyEvent
from stack.deploy.waiting.deployment_status import DeploymentStatus
from stack.engine_api import docker_phrases
from stack.engine_api.extensions import Extensions
from tests.architecture.source_trees import nodes_of, tree_of
from tests.compat.api_coverage import FIELDS
from tests.compat.compose_account import compose_commands_block
from tests.compat.compose_differences import DIFFERENCES as COMPOSE_DIFFERENCES
from tests.compat.compose_differences import EVERYWHERE
from tests.compat.error_differences import DIFFERENCES as ERROR_DIFFERENCES
from tests.compat.stack_differences import DIFFERENCES
from tests.support.all_routes import ROUTES
from tests.support.command_reference import command_reference
from tests.support.compose_key_maps import key_maps
from tests.support.declared_metrics import declared_metrics
from tests.support.shared_members import SHARED_MEMBERS

ROOT = Path(__file__).parents[2]

METRICS = {
    "Every node": of_nodes,
    "Every node: tasks and the host": of_containers,
    "Managers": of_managers,
    "The leader": of_leader,
}

LETTERS = {
    Writer.ORCHESTRATOR: "o",
    Writer.ALLOCATOR: "l",
    Writer.SCHEDULER: "s",
    Writer.AGENT: "a",
    Writer.DISPATCHER: "d",
}


def task_states_block() -> str:
    """Return the table of the task state machine as text: rows are left, columns entered."""
    by_pair: dict[tuple[TaskState, TaskState], str] = {}
    for writer in Writer:
        for pair in TRANSITIONS[writer]:
            by_pair[pair] = by_pair.get(pair, "") + LETTERS[writer]
    entered = [state for state in TaskState if any(new is state for _, new in by_pair)]
    left = [state for state in TaskState if any(old is state for old, _ in by_pair)]
    width = max(len(state.name) for state in left)
    lines = [" " * width + "  " + "  ".join(state.name for state in entered)]
    for old in left:
        cells = (by_pair.get((old, new), ".").ljust(len(new.name)) for new in entered)
        lines.append((old.name.ljust(width) + "  " + "  ".join(cells)).rstrip())
    lines.append("")
    lines.append(", ".join(f"{LETTERS[writer]} = {writer.value}" for writer in Writer))
    lines.append("desired: " + " -> ".join(state.name for state in DESIRED_ORDER))
    return "\n".join(lines)


def import_layers_block() -> str:
    """Return the layer contracts of pyproject.toml as text, the importing layer on top."""
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]
    layered = [c for c in contracts["contracts"] if c["type"] == "layers"]
    parts = []
    for contract in sorted(layered, key=lambda c: c["containers"], reverse=True):
        layers = (re.split(r" *\| *", layer) for layer in contract["layers"])
        lines = ("    " + "   ".join(names) for names in layers)
        parts.append("\n".join((contract["containers"][0], *lines)))
    return "\n\n".join(parts)


def extension_schema_block() -> str:
    """Return the structures of the extension label as text: each member with its type."""
    definitions = msgspec.json.schema(Extensions)["$defs"]
    parts = []
    for name, schema in definitions.items():
        lines = [name]
        for member, about in schema["properties"].items():
            needed = ", required" if member in schema["required"] else ""
            line = f"    {member:<20}{_json_type(about)}{needed}"
            lines += textwrap.wrap(line, 100, subsequent_indent=" " * 24)
        parts.append("\n".join(lines))
    return "\n\n".join(parts)


def deploy_events_block() -> str:
    """Return the events of a deployment as text: each with its members and their types."""
    return "\n\n".join(
        _members_block(str(kind.__struct_config__.tag), kind, left_out=("event",))
        for kind in typing.get_args(AnyEvent)
    )


def _members_block(name: str, kind: type[msgspec.Struct], *, left_out: tuple[str, ...]) -> str:
    schema = msgspec.json.schema(kind)["$defs"][kind.__name__]
    head = f"{name}: {' '.join((kind.__doc__ or '').split())}"
    lines = textwrap.wrap(head, 100)
    for member, about in schema["properties"].items():
        if member not in left_out:
            line = f"    {member:<11} {_json_type(about)}"
            lines += textwrap.wrap(line, 100, subsequent_indent=" " * 16)
    return "\n".join(lines)


def stack_standing_block() -> str:
    """Return how a deployment stands as text: each part with its members and their types."""
    return "\n\n".join(
        _members_block(name, typing.get_args(kind)[0], left_out=())
        for name, kind in typing.get_type_hints(DeploymentStatus).items()
    )


def check_rules_block() -> str:
    """Return the rules of ``stack check`` as text."""
    parts = []
    for rule in RULES:
        also = ", also in stack deploy" * bool(rule.in_deploy)
        lines = [f"{rule.id} ({rule.severity.value}{also}): {rule.title}"]
        for text in (rule.why, f"Instead: {rule.instead}."):
            lines += textwrap.wrap(
                text, 100, initial_indent="    ", subsequent_indent="    ", break_on_hyphens=False
            )
        parts.append("\n".join(lines))
    return "\n\n".join(parts)


def stack_differences_block() -> str:
    """Return where a stack's objects differ from those of Docker's client."""
    return _reasons(DIFFERENCES)


def compose_differences_block() -> str:
    """Return where `stack config` differs from docker-compose."""
    return _reasons({**{text: text for text in EVERYWHERE}, **COMPOSE_DIFFERENCES})


def error_differences_block() -> str:
    """Return where error responses differ from those of Docker Swarm."""
    return _reasons(ERROR_DIFFERENCES)


def _reasons(differences: Mapping[str, str]) -> str:
    return "\n".join(f"- {reason}" for reason in dict.fromkeys(differences.values()))


TOKENS = {"never": "", "stack": "for its stacks", "engine": "yes", "here": "with `exec`"}
PAGE = {"never": "", "look": "reads", "act": "changes"}


def routes_block() -> str:
    """Return all routes of the API as a table, by path."""
    rows = []
    for route in sorted(ROUTES.routes, key=lambda route: route.pattern):
        action = route.effect({}) or ""
        path = route.pattern.removesuffix("/?")
        rows.append(
            f"| `{route.method} {path}` | {action} | {TOKENS[route.tokens]} | {PAGE[route.dashboard]} |"
        )
    rows = [re.sub(r"\|  (?=\|)", "| ", row) for row in rows]
    head = "| route | in the audit log | deploy tokens | dashboard |"
    return "\n".join([head, "|---|---|---|---|", *rows])


def metrics_block() -> str:
    """Return all metrics as tables, by who serves them."""
    parts = []
    for title, module in METRICS.items():
        found = declared_metrics(module)
        shared = found[0].labels if module is of_containers else ()
        rows = [f"## {title}", ""]
        if shared:
            names = "\n".join(f"- `{name}`" for name in shared)
            rows += [f"All `container_` metrics have these labels:\n\n{names}", ""]
        rows += ["| metric | kind | labels | |", "|---|---|---|---|"]
        for one in found:
            labels = ", ".join(f"`{name}`" for name in one.labels if name not in shared)
            rows.append(
                f"| `{one.name}` | {one.kind} | {labels} | {one.text} |".replace("|  |", "| |")
            )
        parts.append("\n".join(rows))
    return "\n\n".join(parts)


def service_fields_block() -> str:
    """Return the members of a service's spec that have a limit, as a table."""
    rows = [f"| `{name}` | {row.missing} |" for name, row in FIELDS.items() if row.missing]
    return "\n".join(["| member | limit |", "|---|---|", *rows])


def reconcilers_block() -> str:
    """Return the leader's reconcilers as a table, in the order in which they run."""
    rows = []
    for one in all_reconcilers(FEATURES):
        does, _, keys = _first_line(one).rpartition("; ")
        rows.append(f"| {one.name} | {does[0].lower()}{does[1:]} | {keys} |")
    return "\n".join(["| reconciler | does | keys |", "|---|---|---|", *rows])


def writers_block() -> str:
    """Return the members of stored objects that reconcilers change, as a table by writers."""
    members: dict[tuple[str, str], list[str]] = {}
    for member in sorted({member for one in all_reconcilers(FEATURES) for member in one.writes}):
        writers = ", ".join(one.name for one in all_reconcilers(FEATURES) if member in one.writes)
        members.setdefault((writers, SHARED_MEMBERS.get(member, "")), []).append(f"`{member}`")
    rows = (f"| {', '.join(m)} | {writers} | {why} |" for (writers, why), m in members.items())
    head = "| member | reconcilers | why several |"
    return "\n".join([head, "|---|---|---|", *(row.replace("|  |", "| |") for row in rows)])


def filters_block() -> str:
    """Return the filters of the scheduler as a table, in their order."""
    rows = []
    for one in FILTERS:
        checks = _first_line(one.accepts)
        message = one.refusal.format("N nodes")
        rows.append(f"| {one.name} | {checks[0].lower()}{checks[1:]} | `{message}` |")
    return "\n".join(["| filter | checks | message |", "|---|---|---|", *rows])


def _first_line(documented: object) -> str:
    return (documented.__doc__ or "").partition("\n")[0].removesuffix(".")


def member_versions_block() -> str:
    """Return the members of a service that older requests cannot set, by version."""
    parts = []
    for version in sorted(set(SINCE.values())):
        members = ", ".join(member for member, since in SINCE.items() if since == version)
        parts.append("\n".join((f"below {version}", *textwrap.wrap(
            members, 100, initial_indent="    ", subsequent_indent="    "
        ))))  # fmt: skip
    return "\n\n".join(parts)


def _json_type(schema: dict[str, Any]) -> str:
    match schema:
        case {"$ref": str(path)}:
            return path.rsplit("/", 1)[-1]
        case {"enum": words}:
            return " | ".join(str(word) for word in words if word)
        case {"anyOf": [one, {"type": "null"}]}:
            return _json_type(one)
        case {"type": "array", "items": items}:
            return f"list of {_json_type(items)}"
        case {"type": "object", "additionalProperties": values}:
            return f"map of {_json_type(values)}"
        case _:
            return str(schema["type"])


def compose_keys_block() -> str:
    """Return the table of compose keys as text: each map with its keys by what is done with them."""
    return "\n\n".join(_compose_map(path, rows) for path, rows in key_maps())


def _compose_map(path: str, rows: Mapping[str, Key]) -> str:
    lines = [path or "(top)"]
    for status in typing.get_args(Status):
        if names := sorted(name for name, row in rows.items() if row.status == status):
            label = f"    {status:<10}"
            lines += textwrap.wrap(
                ", ".join(names), 100, initial_indent=label, subsequent_indent=" " * 14
            )
    return "\n".join(lines)


def decisions_block() -> str:
    """Return the decision records as a table."""
    rows = []
    for path in _decisions():
        heading = path.read_text().partition("\n")[0]
        number, title = heading.removeprefix("# ").split(". ", 1)
        rows.append(f"| [{number}]({path.name}) | {title} |")
    return "\n".join(["| record | decision |", "|---|---|", *rows])


TEXTS = {
    "check-rules": ("docs/reference/check-rules.md", check_rules_block),
    "compose-keys": ("docs/reference/compose-differences.md", compose_keys_block),
    "extension-schema": ("docs/design/extensions.md", extension_schema_block),
    "member-versions": ("docs/reference/api.md", member_versions_block),
    "deploy-events": ("docs/reference/ci.md", deploy_events_block),
    "stack-standing": ("docs/reference/ci.md", stack_standing_block),
    "task-states": ("docs/design/task-model.md", task_states_block),
    "import-layers": ("docs/architecture.md", import_layers_block),
}
MARKDOWN = {
    "decisions": ("docs/decisions/README.md", decisions_block),
    "commands": ("docs/reference/commands.md", command_reference),
    "compose-commands": ("docs/reference/compose-commands.md", compose_commands_block),
    "routes": ("docs/reference/api.md", routes_block),
    "metrics": ("docs/reference/metrics.md", metrics_block),
    "service-fields": ("docs/reference/api.md", service_fields_block),
    "reconcilers": ("docs/design/orchestration.md", reconcilers_block),
    "writers": ("docs/design/task-model.md", writers_block),
    "filters": ("docs/reference/placement.md", filters_block),
    "error-differences": ("docs/reference/api.md", error_differences_block),
    "stack-differences": ("docs/reference/compose-differences.md", stack_differences_block),
    "compose-differences": ("docs/reference/compose-differences.md", compose_differences_block),
}


@pytest.mark.parametrize("name", [*TEXTS, *MARKDOWN])
def test_a_printed_block_equals_the_output_of_the_code(
    name: str, request: pytest.FixtureRequest
) -> None:
    page, print_block = (TEXTS | MARKDOWN)[name]
    path = ROOT / page
    begin, end = f"<!-- printed: {name} -->\n", "<!-- end -->"
    head, found, rest = path.read_text().partition(begin)
    assert found, f"{page}: no block {name}"
    shown, found, tail = rest.partition(end)
    assert found, f"{page}: block {name} has no end"
    text = print_block()
    printed = f"{text}\n" if name in MARKDOWN else f"```text\n{text}\n```\n"
    if request.config.getoption("--rewrite", default=False):
        path.write_text(head + begin + printed + end + tail)
        return
    assert shown == printed, f"{page}: run `pytest tests/architecture --rewrite`"


# -- links --------------------------------------------------------------------------------------


def _pages() -> list[Path]:
    pages = [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]
    return sorted([*pages, *(ROOT / "compose_examples").rglob("*.md")])


def _name(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


@pytest.mark.parametrize("page", _pages(), ids=_name)
def test_relative_links_have_a_target(page: Path) -> None:
    """To a file that exists, and to a heading in it where one is named."""
    broken = []
    for target in re.findall(r"\]\(([^)\s]+)\)", page.read_text()):
        if "://" in target or target.startswith("mailto:"):
            continue
        path, _, heading = target.partition("#")
        file = page.parent / path if path else page
        if not file.exists() or (heading and heading not in _anchors(file)):
            broken.append(target)
    assert not broken, f"{_name(page)}: broken links {broken}"


def _anchors(page: Path) -> set[str]:
    """Return what code hosts make of the headings of a page."""
    headings = re.findall(r"^#+ (.+)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("page", _pages(), ids=_name)
def test_paths_in_backticks_exist(page: Path) -> None:
    """A path in backticks below a known top directory must be there."""
    tops = "stack|cluster|docs|tests|tools|scripts|compose_examples"
    named = re.findall(rf"`((?:{tops})/[\w./-]+)`", page.read_text())
    missing = sorted({path for path in named if not (ROOT / path).exists()})
    assert not missing, f"{_name(page)}: these paths do not exist: {missing}"


# -- messages -----------------------------------------------------------------------------------


def _texts() -> Iterator[str]:
    """Yield all texts of the programs; one with values in it comes in parts."""
    for program in ("stack", "cluster"):
        for path in (ROOT / program).rglob("*.py"):
            for node in nodes_of(tree_of(path)):
                if isinstance(node, ast.Constant) and isinstance(node.value, str):
                    yield node.value
                elif isinstance(node, ast.JoinedStr):
                    yield "".join(map(_written_by, node.values))


def _written_by(part: ast.expr) -> str:
    """Return the text of a part of an f-string; of its values, only Docker's phrases are known."""
    match part:
        case ast.Constant(value=str(text)):
            return text
        case ast.FormattedValue(value=ast.Name(id=name)):
            return str(getattr(docker_phrases, name, "\0"))
    return "\0"


def test_messages_in_troubleshooting_are_those_of_the_programs() -> None:
    page = (ROOT / "docs/reference/troubleshooting.md").read_text()
    messages = re.findall(r"^\| `([^`]+)`", page, re.MULTILINE)
    assert len(messages) > 20
    texts = "\0".join(_texts())
    unknown = [
        message
        for message in messages
        if not all(part.strip(" :,()") in texts for part in re.split(r"\.\.\.|…|\bN\b", message))
    ]
    assert not unknown, f"quote these as the programs say them: {unknown}"


# -- commands -----------------------------------------------------------------------------------


def _shell_lines(text: str) -> Iterator[str]:
    """Yield the lines of all `sh` blocks, continued ones joined."""
    for block in re.findall(r"^```sh\n(.*?)^```", text, flags=re.MULTILINE | re.DOTALL):
        for line in block.replace("\\\n", " ").splitlines():
            if line.strip():
                yield line.strip()


def _resolve(words: list[str]) -> str | None:
    """Walk down the command tree; return what is wrong with the words, or None."""
    command: click.Command = cli
    path = ["stack"]
    takes_value: dict[str, bool] = {}
    rest = iter(words)
    for word in rest:
        takes_value = {
            name: not getattr(option, "is_flag", False)
            for option in command.params
            if isinstance(option, click.Option)
            for name in (*option.opts, *option.secondary_opts)
        } | {"--help": False}
        if word.startswith("-") and len(word) > 1:
            name, has_value, _ = word.partition("=")
            if name not in takes_value:
                return f"`{' '.join(path)}` has no option {name}"
            if takes_value[name] and not has_value:
                next(rest, None)
        elif isinstance(command, click.Group):
            child = command.get_command(click.Context(command, **command.context_settings), word)
            if child is None:
                return f"`{' '.join(path)}` has no command {word}"
            command = child
            path.append(word)
        elif command.context_settings.get("allow_interspersed_args") is False:
            break  # the other words belong to the program in the container
    return None


@pytest.mark.parametrize("page", _pages(), ids=_name)
def test_commands_in_shell_blocks_exist(page: Path) -> None:
    wrong = []
    for line in _shell_lines(page.read_text()):
        try:
            words = shlex.split(line, comments=True)
        except ValueError:  # a quotation that goes on in the next line
            continue
        while words and (words[0] in {"sudo", "time"} or re.match(r"^[A-Z_]+=", words[0])):
            words = words[1:]
        if not words:
            continue
        program = words[0].removeprefix(".venv/bin/")
        if program == "stack":
            problem = _resolve(words[1:])
            if problem:
                wrong.append(f"{line}: {problem}")
        elif program.startswith(("scripts/", "./scripts/")) and not (ROOT / program).exists():
            wrong.append(f"{line}: there is no such script")
    assert not wrong, f"{_name(page)}: " + "; ".join(wrong)


@pytest.mark.parametrize("page", _pages(), ids=_name)
def test_commands_use_only_local_or_example_hosts(page: Path) -> None:
    """Typed without changes, they reach this machine or a reserved name."""
    text = "\n".join(_shell_lines(page.read_text()))
    called = re.findall(r"\w://(?:\w+@)?([^/:\s\"']+)|(?<=[\s=])(\d+\.\d+\.\d+\.\d+)", text)
    harmless = r"127\.0\.0\.1|stackd|netd|[A-Z][A-Z\d_]+|(.+\.)?example\.(com|net|org)"
    wrong = [host for host in map("".join, called) if not re.fullmatch(harmless, host)]
    assert not wrong, f"{_name(page)}: write ADDRESS, or a name below example.com: {wrong}"


# -- decisions ----------------------------------------------------------------------------------


def _decisions() -> list[Path]:
    return sorted((ROOT / "docs/decisions").glob("[0-9]*.md"))


@pytest.mark.parametrize("page", _decisions(), ids=_name)
def test_a_decision_has_its_number_and_three_sections_and_no_status(page: Path) -> None:
    text = page.read_text()
    number = int(page.name[:4])
    assert text.startswith(f"# {number}. "), "the title begins with the number"
    assert re.findall(r"^## (.+)$", text, re.MULTILINE) == ["Context", "Decision", "Consequences"]
    history = re.findall(r"^(?:Status|Since then):", text, re.MULTILINE)
    assert not history, "rewrite the record as it holds today, or delete it"


def test_no_two_decisions_have_one_number() -> None:
    numbers = [int(page.name[:4]) for page in _decisions()]
    assert numbers == sorted(set(numbers))


def test_the_decisions_that_code_and_pages_name_exist() -> None:
    texts = _pages()
    for directory in ("stack", "cluster", "tools"):
        texts += (ROOT / directory).rglob("*.py")
    numbers = {int(page.name[:4]) for page in _decisions()}
    gone = [
        f"{_name(path)}: {number}"
        for path in texts
        for number in re.findall(r"\b[Dd]ecision\s+(\d+)", path.read_text())
        if int(number) not in numbers
    ]
    assert not gone, f"these records were deleted: {gone}"
