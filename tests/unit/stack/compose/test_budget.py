"""However the files of a project multiply their contents, it loads or is refused after bounded work."""

import random
from collections.abc import Callable
from contextlib import suppress

import pytest

from stack.check.check import check
from stack.compose import budget, yaml_reader
from stack.compose.budget import size_of
from stack.compose.loader import load
from stack.compose.resolve import resolve
from stack.compose.source import Source, SourceFile
from stack.errors import ComposeError, ProjectTooLarge
from tests.support.growth import lines_of
from tools.support.random_cases import cases, seeds

Files = dict[str, str]

MAIN = "compose.yaml"
WEB = "services: {web: {image: i}}\n"

VALUES = 1000
CHARACTERS = 300_000
LINES_PER_VALUE = 1500
"""The limits in most tests, and what loading may cost for each value that they allow."""


@pytest.fixture
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(budget, "MAX_VALUES", VALUES)
    monkeypatch.setattr(budget, "MAX_MERGED_VALUES", 8 * VALUES)
    monkeypatch.setattr(budget, "MAX_CHARACTERS", CHARACTERS)
    monkeypatch.setattr(yaml_reader, "MAX_CHARACTERS", CHARACTERS)


def source_of(files: Files) -> Source:
    contents = {f"/shop/{name}": text.encode() for name, text in files.items()}
    main = SourceFile(MAIN, files[MAIN].encode())
    return Source((main,), "/shop", {"LONG": "x" * 5000}, read_file=contents.get)


def lines(template: str, count: int) -> str:
    """Repeat a line, with its number for "#" and the next number for "@"."""
    return "".join(
        template.replace("#", str(number)).replace("@", str(number + 1)) + "\n"
        for number in range(count)
    )


def labels(count: int) -> str:
    return "{" + ", ".join(f"l{number}: v" for number in range(count)) + "}"


def nested_anchors(count: int, width: int) -> Files:
    chain = lines(f"x-@: &a@ [{', '.join(['*a#'] * (1 + width % 3))}]", count)
    return {MAIN: f"x-0: &a0 [v]\n{chain}{WEB}"}


def documents(count: int, width: int) -> Files:
    return {MAIN: WEB + f"---\nx-a: &a {labels(width)}\nx-b: [*a, *a, *a]\n" * count}


def overrides(count: int, width: int) -> Files:
    return {MAIN: "services:\n" + lines("  s#: {image: i}", width) + "--- {}\n" * count}


def aliases_of_text(count: int, width: int) -> Files:
    return {MAIN: f"x-a: &a {'t' * 200 * width}\nx-b: [{'*a, ' * count}]\n{WEB}"}


def variables(count: int, width: int) -> Files:
    return {MAIN: WEB + f"---\nx-a: {'$LONG' * width}\n" * count}


def bare_variables(count: int, _width: int) -> Files:
    return {MAIN: "services:\n" + lines("  s#: {image: i, environment: [LONG]}", count)}


def secrets(count: int, _width: int) -> Files:
    used = ", ".join(f"k{number}" for number in range(count))
    declared = lines("  k#: {environment: LONG}", count)
    return {MAIN: f"services: {{web: {{image: i, secrets: [{used}]}}}}\nsecrets:\n{declared}"}


def repeated_includes(count: int, width: int) -> Files:
    part = f"services: {{web: {{image: i, labels: {labels(width)}}}}}"
    return {MAIN: f"include: [{'part.yml, ' * count}]", "part.yml": part}


def nested_includes(count: int, width: int) -> Files:
    files = {f"{number}.yml": f"include: [{number + 1}.yml]" for number in range(count)}
    deep = "[" * width + "'" + "${A:-" * (width // 2) + "}" * (width // 2) + "'" + "]" * width
    return {**files, MAIN: "include: [0.yml]", f"{count}.yml": f"x-deep: {deep}\n{WEB}"}


def variables_of_includes(count: int, width: int) -> Files:
    include = f"include: [{{path: part.yml, env_file: [{'part.env, ' * width}]}}]\n"
    return {MAIN: include, "part.yml": WEB, "part.env": lines("V#=v", count)}


def extends(count: int, width: int) -> Files:
    base = f"  base: {{image: i, labels: {labels(width)}}}\n"
    return {MAIN: f"services:\n{base}" + lines("  s#: {extends: base}", count)}


def extends_of_files(count: int, width: int) -> Files:
    chain = lines("  b#: {extends: b@}", width % 60)
    base = f"services:\n{chain}  b{width % 60}: {{image: i, labels: {labels(width)}}}\n"
    services = lines("  s#: {extends: {file: base.yml, service: b0}}", count)
    return {MAIN: f"services:\n{services}", "base.yml": base}


def env_files(count: int, width: int) -> Files:
    services = lines("  s#: {image: i, env_file: web.env}", count)
    return {MAIN: f"services:\n{services}", "web.env": lines("V#=v", width)}


def label_files(count: int, width: int) -> Files:
    services = lines("  s#: {image: i, label_file: web.labels}", count)
    return {MAIN: f"services:\n{services}", "web.labels": f"l={'$LONG' * width}"}


Shape = Callable[[int, int], Files]

WIDE: tuple[Shape, ...] = (
    documents,
    overrides,
    aliases_of_text,
    variables,
    bare_variables,
    secrets,
    repeated_includes,
    variables_of_includes,
    extends,
    extends_of_files,
    env_files,
    label_files,
)
SHAPES = (*WIDE, nested_anchors, nested_includes)


def random_project(rng: random.Random) -> Files:
    """Return a project of one shape, which may include those of others, with random sizes."""
    count = rng.choice((1, 3, 10, 40, 99, 300))
    width = rng.choice((1, 3, 10, 40, 98))
    files = rng.choice(SHAPES)(count, width)
    if rng.random() < 0.5:
        inner = random_project(rng)
        files |= {f"inner/{name}": text for name, text in inner.items()}
        files[MAIN] += f"\n---\ninclude: [{f'inner/{MAIN}, ' * rng.choice((1, 30))}]\n"
    return files


@pytest.mark.slow
@pytest.mark.usefixtures("small_limits")
def test_a_random_project_loads_or_is_refused_after_bounded_work(only_seed: int | None) -> None:
    for seed in seeds(cases(600), only_seed):
        source = source_of(random_project(random.Random(seed)))

        def work(source: Source = source, seed: int = seed) -> None:
            with suppress(ComposeError):
                size = size_of(load(source).root)
                assert size.values <= 2 * VALUES, f"seed {seed}"  # with the default values
                assert size.characters <= 2 * CHARACTERS, f"seed {seed}"

        assert lines_of(work) < LINES_PER_VALUE * VALUES, f"seed {seed}"


@pytest.mark.usefixtures("small_limits")
@pytest.mark.parametrize("shape", WIDE)
def test_what_is_repeated_counts_for_the_whole_project(shape: Shape) -> None:
    load(source_of(shape(3, 3)))
    with pytest.raises(ProjectTooLarge, match=r"\.ya?ml:\d+: the project .* several stacks"):
        load(source_of(shape(70, 40)))


@pytest.mark.usefixtures("small_limits")
def test_check_reports_a_project_that_is_too_large_and_goes_no_further() -> None:
    [finding] = check(source_of(extends(70, 40)))
    assert "the project has more than" in finding.message


@pytest.mark.usefixtures("small_limits")
def test_each_step_of_a_chain_of_small_extends_counts() -> None:
    chain = lines("  b#: {extends: b@}", 30)
    with pytest.raises(ProjectTooLarge, match="merges more than"):
        load(source_of({MAIN: f"services:\n{chain}  b30: {{image: i}}\n"}))


def test_a_document_costs_little_for_the_services_that_it_leaves_alone() -> None:
    def work(count: int) -> int:
        return lines_of(lambda: resolve(source_of(overrides(count, 200))))

    lines_per_service = (work(11) - work(1)) / 10 / 200
    assert lines_per_service < 25


def test_aliases_count_for_the_depth() -> None:
    with pytest.raises(ComposeError, match=r"compose\.yaml:101: nested more than 100 deep"):
        load(source_of(nested_anchors(300, 0)))


def test_a_long_chain_of_merge_keys_is_not_deep() -> None:
    chain = lines("x-@: &a@ {<<: *a#}", 150)
    load(source_of({MAIN: f"x-0: &a0 {{image: i}}\n{chain}services: {{web: *a150}}"}))


def test_all_kinds_of_nesting_at_their_limits_end_in_no_traceback() -> None:
    """Whether such a project fits on the stack depends on the release of Python."""
    files = nested_includes(99, 96)
    deep = files["99.yml"].splitlines()[0]
    chain = lines("  b#: {extends: b@}", 49)
    files["99.yml"] = f"services:\n{chain}  b49: {{extends: {{file: deep.yml, service: web}}}}\n"
    files["deep.yml"] = f"services:\n  web:\n    image: i\n    {deep}\n"
    try:
        outcome = f"{len(load(source_of(files)).compose.services)} services"
    except (ComposeError, RecursionError) as error:  # pytest takes minutes to print the second
        outcome = str(error)
    assert outcome == "50 services" or "together nested too deeply" in outcome


def documents_of_aliases(count: int) -> Files:
    levels = lines(f"x-@: &a@ [{'*a#, ' * 8}]", 5)
    return {MAIN: WEB + f"---\nx-0: &a0 v\n{levels}" * count}


@pytest.mark.parametrize("files", [documents_of_aliases(100), aliases_of_text(5000, 45)])
def test_small_files_beyond_the_real_limits_are_refused(files: Files) -> None:
    with pytest.raises(ProjectTooLarge):
        load(source_of(files))


@pytest.mark.slow
def test_a_thousand_services_with_a_hundred_variables_each_are_accepted() -> None:
    base = f"services: {{base: {{image: i, env_file: web.env, labels: {labels(30)}}}}}"
    services = lines("  s#: {extends: {file: base.yml, service: base}}", 1000)
    overriding = "---\nservices: {s0: {user: nobody}}\n" * 10
    files = {MAIN: f"services:\n{services}{overriding}", "base.yml": base}
    resolved = resolve(source_of({**files, "web.env": lines("V#=v", 100)}))
    assert len(resolved.root.entries_at("services")) == 1000


@pytest.mark.parametrize(
    "services",
    [
        lines("  s#: {image: i, ports: ['1-60000:1-60000']}", 50),
        "  s0: {image: i, ports: ['1-60000:80', '1-60000:80/udp']}",
        lines("  s#: {image: i, ports: [{target: 80, published: 1-60000}]}", 2),
        "  s0: {image: i, ports: ['1-60000:80']}\n  s1: {extends: s0}",
    ],
    ids=["many services", "one target", "long syntax", "extends"],
)
def test_ranges_of_ports_are_counted_before_they_are_expanded(services: str) -> None:
    source = source_of({MAIN: f"services:\n{services}"})
    with pytest.raises(ProjectTooLarge, match=r"services.s[01].ports: .* more than 80000 ports"):
        resolve(source)
