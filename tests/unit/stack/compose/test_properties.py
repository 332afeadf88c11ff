"""Properties of every project, with input made from the key table or damaged on purpose."""

import json
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from stack.compose.keys import ROOT, SERVICE, Key
from stack.compose.loader import load
from stack.compose.render import as_written, escaped, render
from stack.compose.resolve import Options, resolve
from stack.compose.source import Source, SourceFile
from stack.errors import StackError
from stack.user_files import MAX_FILE_BYTES
from tools.support.random_cases import cases, slow_after

CORPUS = sorted((Path(__file__).parents[3] / "compat" / "compose").rglob("*.yml"))
WORDS = st.sampled_from(["a", "b-1", "x_y", "web", "$$x", "1", "true", "a b", "ü", "/p/q"])
FIXED: dict[str, st.SearchStrategy[Any]] = {
    "image": st.sampled_from(["nginx", "reg.io:5000/a/b:1.2"]),
    "container_name": st.just("the-name"),
    "pull_policy": st.sampled_from(["always", "missing", "if_not_present", "every_12h"]),
    "restart": st.sampled_from(["no", "always", "on-failure:3"]),
    "mode": st.sampled_from(["replicated", "global"]),
    "depends_on": st.just(["other"]),
    "networks": st.sampled_from([["front"], {"front": {"aliases": ["w"], "priority": 3}}]),
    "secrets": st.sampled_from([["s"], [{"source": "s", "target": "t", "mode": 0o440}]]),
    "configs": st.just(["c"]),
    "links": st.just(["other:o"]),
    "env_file": st.just([{"path": "none.env", "required": False}]),
    "ulimits": st.sampled_from([{"nofile": 5}, {"nofile": {"soft": 1, "hard": 2}}]),
    "ports": st.lists(
        st.sampled_from(["80", "8080:80", "127.0.0.1:1-2:3-4/udp", {"target": 9, "mode": "host"}]),
        max_size=3,
    ),
    "volumes": st.lists(
        st.sampled_from(
            [
                "data:/d",
                "./x:/y:ro",
                "/anon",
                {"type": "tmpfs", "target": "/t", "tmpfs": {"size": 9}},
            ]
        ),
        max_size=3,
    ),
    "devices": st.just(["/dev/x:/dev/y:r"]),
    "extra_hosts": st.sampled_from([["a:1.2.3.4"], {"a": "::1", "b": ["1.1.1.1", "2.2.2.2"]}]),
    "target": st.just("/target"),
    "healthcheck": st.sampled_from([{"test": "x", "interval": "90s"}, {"disable": True}]),
    "tmpfs": st.just("/run:size=1m"),
    "build": st.sampled_from(
        [".", {"context": "c", "args": {"A": None, "B": 1}, "ssh": ["default"]}]
    ),
    "deploy": st.sampled_from(
        [{"replicas": 2}, {"resources": {"limits": {"cpus": "0.5", "memory": "5m"}}}, {}]
    ),
    "gpus": st.sampled_from(["all", [{"count": 2}]]),
    "logging": st.just({"driver": "x", "options": {"a": 1}}),
    "cgroup": st.just("host"),
    "use_api_socket": st.booleans(),
    "credential_spec": st.just({"file": "f"}),
    "pre_start": st.just([{"image": "x", "command": "a b", "per_replica": True}]),
    "post_start": st.just([{"command": "a b"}]),
    "pre_stop": st.just([{"command": ["a"], "environment": ["A=1"]}]),
}
LEFT_OUT = {
    "scale", "network_mode", "extends", "models", "provider", "volumes_from", "label_file", "profiles",
    "mem_limit", "mem_reservation", "cpus", "pids_limit", "develop", "ipc", "pid", "uts", "cgroup",
    "container_name", "platform", "storage_opt", "image",
}  # fmt: skip


def value_of(name: str, key: Key) -> st.SearchStrategy[Any]:
    if name in FIXED:
        return FIXED[name]
    if key.choices:
        return st.sampled_from(key.choices)
    match key.value:
        case "list" if key.items is not None:
            return st.lists(value_of("", key.items), max_size=2)
        case "boolean":
            return st.booleans()
        case "integer":
            return st.integers(key.lowest or 0, key.highest or 1000)
        case "number":
            return st.integers(0, 90)
        case "size":
            return st.sampled_from(["5m", "1gb", "12"])
        case "duration":
            return st.sampled_from(["10s", "1m30s", "1.5h", "0s"])
        case "texts":
            return st.lists(WORDS, unique=True, max_size=3)
        case "words":
            return st.sampled_from(["a 'b c'", ["a", "b c"], []])
        case "text_map":
            pairs = st.dictionaries(WORDS, WORDS | st.integers() | st.booleans(), max_size=3)
            return pairs | pairs.map(lambda one: [f"{name}={value}" for name, value in one.items()])
        case "option_map":
            return st.dictionaries(WORDS, WORDS, max_size=3)
        case "map" if key.children is not None:
            rows = {name: value_of(name, row) for name, row in key.children.items()}
            needed = {name: rows.pop(name) for name in key.required}
            return st.fixed_dictionaries(needed, optional=rows)
        case _:
            return WORDS


SERVICES = st.fixed_dictionaries(
    {"image": FIXED["image"]},
    optional={name: value_of(name, row) for name, row in SERVICE.items() if name not in LEFT_OUT},
)


def project(service: dict[str, Any]) -> str:
    return json.dumps(
        {
            "services": {"web": service, "other": {"image": "o"}},
            "networks": {"front": {"driver": "overlay", "labels": ["a=b"]}},
            "volumes": {"data": None},
            "secrets": {"s": {"file": "s.txt"}},
            "configs": {"c": {"content": "a $$b"}},
        },
        ensure_ascii=False,
    )


def source(*texts: str | bytes) -> Source:
    files = tuple(
        SourceFile(f"{index}.yml", text if isinstance(text, bytes) else text.encode())
        for index, text in enumerate(texts)
    )
    return Source(files, "/srv/shop", {"E": "1"}, "/home/u", lambda _path: None)


def shown(*texts: str | bytes) -> dict[str, Any]:
    return escaped(render(resolve(source(*texts)).root, extensions=True))


@settings(max_examples=cases(150), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(SERVICES)
def test_printed_projects_load_to_the_same_project(service: dict[str, Any]) -> None:
    once = shown(project(service))
    assert shown(json.dumps(once)) == once
    written = as_written(resolve(source(project(service)), Options(interpolates=False)).root)
    assert shown(json.dumps(written)) == once


@settings(max_examples=cases(60), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(SERVICES, st.sampled_from(["services: {}", "services: {web: {}}", "x-nothing: 1"]))
def test_merging_with_an_empty_file_changes_nothing(service: dict[str, Any], other: str) -> None:
    once = shown(project(service))
    again = shown(project(service), other)
    again.pop("x-nothing", None)
    assert again == once


@settings(max_examples=cases(60), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(SERVICES)
def test_merging_with_itself_changes_nothing(service: dict[str, Any]) -> None:
    text = project(service)
    once = shown(text)
    assert shown(text, text) == once
    twice = with_included_files("include: [a.yml, b.yml]", {"a.yml": text, "b.yml": text})
    assert escaped(render(resolve(twice).root, extensions=True)) == once


def check_no_traceback(*texts: str | bytes) -> None:
    with suppress(StackError):
        as_written(resolve(source(*texts), Options(interpolates=False)).root)
    try:
        load(source(*texts))
    except StackError as error:
        message = str(error)
    else:
        message = "loaded"
    assert message


TEXT = st.text(alphabet="abcx-:{}[],&*!|>'\"$ \n\t#%@?~=<1.0é\x00\ufeff", max_size=200)


@settings(max_examples=cases(300), deadline=None)
@given(TEXT)
def test_no_text_gives_a_traceback(text: str) -> None:
    check_no_traceback(text)
    check_no_traceback(f"services:\n  a:\n    image: x\n    labels: {text}")


@settings(max_examples=cases(200), deadline=None)
@given(st.binary(max_size=100))
def test_no_bytes_give_a_traceback(content: bytes) -> None:
    check_no_traceback(content)


ANYTHING = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | TEXT | WORDS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(WORDS, inner, max_size=3),
    max_leaves=6,
)


@settings(max_examples=cases(400), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.dictionaries(st.sampled_from(sorted(SERVICE)), ANYTHING, max_size=3), ANYTHING)
def test_no_value_of_a_key_gives_a_traceback(service: dict[str, Any], other: Any) -> None:
    text = json.dumps({"services": {"a": {"image": "x", **service}, "b": other}})
    check_no_traceback(text)
    check_no_traceback(project({"image": "x"}), text)


@settings(max_examples=cases(200), deadline=None)
@given(st.sampled_from(sorted(ROOT.children or ())), ANYTHING)
def test_no_value_of_a_section_gives_a_traceback(section: str, value: Any) -> None:
    check_no_traceback(json.dumps({"services": {"a": {"image": "x"}}, section: value}))
    check_no_traceback(json.dumps({"services": {"a": {"image": "x"}}, section: {"a": value}}))


@settings(max_examples=cases(300), deadline=None)
@given(st.sampled_from(CORPUS), st.data())
def test_no_damaged_file_gives_a_traceback(path: Path, data: st.DataObject) -> None:
    content = path.read_bytes()
    start = data.draw(st.integers(0, max(len(content) - 1, 0)))
    end = data.draw(st.integers(start, min(len(content), start + 20)))
    check_no_traceback(content[:start] + data.draw(st.binary(max_size=4)) + content[end:])


def bomb(first: str, nest: str, letters: str = "bcdefghij") -> str:
    lines = [f"x-a: &a {first}"]
    for earlier, later in zip("a" + letters, letters, strict=False):
        lines.append(f"x-{later}: &{later} " + nest.replace("*", f"*{earlier}"))
    return "\n".join([*lines, "services: {a: {image: x}}"])


@pytest.mark.parametrize(
    "text",
    slow_after(
        4,
        [
            bomb("[1, 1, 1]", "[*, *, *, *, *, *, *, *, *]"),
            bomb("{a: 1}", "{a: *, b: *, c: *, d: *, e: *, f: *, g: *, h: *}"),
            bomb("{a: 1}", "{<<: [*, *, *, *, *, *, *, *], b: 1}"),
            "services: " + "[" * 100_000,
            "services: " + "{a: " * 2_000,
            "services:\n" + "".join(" " * depth + "a:\n" for depth in range(1, 900)),
            "services: {a: {image: '" + "${A:-" * 5_000 + "}" * 5_000 + "'}}",
            "services: {a: {image: x, ports: [" + ",".join(["'1-65535'"] * 100) + "]}}",
            "services: {a: {image: x, deploy: {replicas: " + "9" * 5_000 + "}}}",
            "services: {a: {image: x, mem_limit: 1e999999999}}",
            "services: {a: {image: x, stop_grace_period: " + "9" * 5_000 + "h}}",
            "services:\n" + "".join(f"  s{n}: {{extends: s{n + 1}}}\n" for n in range(2_000)),
            "a: 1\n" * (MAX_FILE_BYTES // 4),
            "x-a: [" + "1," * 300_000 + "]",
        ],
    ),
    ids=range(14),
)
def test_expanding_texts_are_rejected(text: str) -> None:
    with pytest.raises(StackError):
        load(source(text))


def test_a_long_chain_of_dependencies_is_resolved() -> None:
    text = "".join(f"  s{n}: {{image: x, depends_on: [s{n + 1}]}}\n" for n in range(3_000))
    assert len(resolve(source(f"services:\n{text}  s3000: {{image: x}}\n")).root.entries) > 1


@pytest.mark.parametrize(
    "text",
    [
        project({"image": "x", "volumes": ["a" * 900_000 + ":/d"]}),
        project({"image": "x", "environment": [f"A{n}=$U{n}" for n in range(20_000)]}),
    ],
    ids=["a long volume", "many variables that are not set"],
)
def test_long_input_is_read_quickly(text: str) -> None:
    check_no_traceback(text)


def with_included_files(text: str, others: dict[str, str]) -> Source:
    """A project whose file names others in its directory."""
    contents = {f"/srv/shop/{name}": other.encode() for name, other in others.items()}
    return Source((SourceFile("0.yml", text.encode()),), "/srv/shop", {}, "/home/u", contents.get)


def test_exponential_includes_are_rejected() -> None:
    files = {f"{n}.yml": f"include: [{n + 1}.yml, ./{n + 1}.yml]" for n in range(1, 40)}
    files["40.yml"] = "services: {a: {image: i}}"
    with pytest.raises(StackError, match="more than 1000 included files"):
        load(with_included_files("include: [1.yml]", files))


@pytest.mark.slow
def test_includes_cannot_make_a_list_longer_than_a_file_can() -> None:
    files = {
        f"{n}.yml": f"services: {{a: {{image: i, ports: ['127.0.0.{n}::1-33000']}}}}"
        for n in (1, 2)
    }
    with pytest.raises(StackError, match=r"1\.yml:1: services\.a\.ports: more than 65536 entries"):
        load(with_included_files("include: [1.yml, 2.yml]", files))


def test_a_long_chain_of_includes_is_rejected() -> None:
    files = {f"{n}.yml": f"include: [{n + 1}.yml]" for n in range(1, 2_000)}
    with pytest.raises(StackError, match="more than 100 deep"):
        load(with_included_files("include: [1.yml]", files))


def test_a_file_is_read_once_for_many_extended_services() -> None:
    base = {f"s{n}": {"image": "i"} for n in range(2_000)}
    own = {name: {"extends": {"file": "base.yml", "service": name}} for name in base}
    project = with_included_files(
        json.dumps({"services": own}), {"base.yml": json.dumps({"services": base})}
    )
    assert len(load(project).compose.services) == 2_000
