"""Our own keys are refused where they are misplaced or misspelt; other extensions are the user's."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from stack.compose.keys import ROOT, Key
from stack.compose.loader import load
from stack.compose.own_keys import OWN_KEYS
from stack.compose.render import render
from stack.compose.source import Source, SourceFile
from stack.compose.structure import check_structure
from stack.compose.yaml_reader import read_yaml
from stack.errors import ComposeError
from tests.unit.stack.project import load_texts

PROJECT = """\
services:
  web:
    image: i
    {service}
    deploy:
      replicas: 1
      {deploy}
    ports:
      - target: 80
        {port}
    volumes:
      - {{type: volume, source: data, target: /d,
        {mount} }}
volumes:
  data:
    driver: local
    {volume}
{top}
"""
LINES = {"service": 4, "deploy": 7, "port": 10, "mount": 13, "volume": 17, "top": 18}
ALLOW = "x-allow at a port"
SCHEDULE = "x-stack: {schedule: …} at a service"
BACKUPS = "x-stack: {backups: …} at a top-level volume"


def project(place: str, line: str) -> str:
    return PROJECT.format_map(dict.fromkeys(LINES, "") | {place: line})


@pytest.mark.parametrize(
    ("place", "line", "advice"),
    [
        ("port", "x-stack: {allow: cluster}", ALLOW),
        *(("port", f"{name}: cluster", ALLOW) for name in (
            "x-stack-allow", "x-Allow", "X-Allow", "x_allow", "allow", "x-alow", "x-allwo",
            "x-allow-from", "x-allowed-hosts", "x-allowlist",
        )),
        ("port", "x-hide_client: true", "x-hide-client at a port"),
        ("port", "x-hide-clients: true", "x-hide-client at a port"),
        *((place, "x-allow: cluster", ALLOW) for place in ("service", "deploy", "top", "mount")),
        ("service", "x-allow:", ALLOW),
        ("service", "x-Allow: cluster", ALLOW),
        ("service", "x-stack: {allow: cluster}", ALLOW),
        ("service", "x-stack: {x-allow: cluster}", ALLOW),
        *(
            (place, f"{name}: {{{keys}}}", advice)
            for place, keys, advice in (
                ("volume", "backups: 1", BACKUPS),
                ("service", "schedule: '@daily'", SCHEDULE),
                ("top", "schedule: '@daily'", SCHEDULE),
            )
            for name in ("x-Stack", "x-stak", "x-satck", "x-stacks", "x-stackyard", "x-stack-yard")
        ),
        ("volume", "x-stack.backups: 1", BACKUPS),
        ("volume", "x-stack.backups: 1", "x-stack: {backups: …} at a top-level volume"),
        ("volume", "backups: 1", BACKUPS),
        ("volume", "x-stack: {schedule: '@daily'}", SCHEDULE),
        ("volume", "x-stack: {every: 1h}", "has no effect on the default backups"),
        ("volume", "x-stack: {verify: true}", "has no effect on the default backups"),
        ("volume", "x-stack: {backups: }", "is empty"),
        ("volume", "x-stack: {bakcups: 1}", "did you mean backups?"),
        ("mount", "x-stack: {backups: 1}", "top-level volume"),
        ("mount", "x-stak: {backups: 1}", "or at the mount of a relative path"),
        ("mount", "x-stak: {host_path: true}", "x-stack: {host_path: …} at a bind mount"),
        ("service", "x-stack: {backups: 1}", BACKUPS),
        ("service", "x-stack: {http: }", "is empty"),
        ("service", "x-stack: {schedule: }", "is empty"),
        ("service", "x-stack-schedule: '@daily'", SCHEDULE),
        ("service", "schedule: '@daily'", SCHEDULE),
        ("service", "xstack: {}", "x-stack at a service"),
        ("service", "x-stak:", "x-stack at a service"),
        ("service", "pre_start: [{command: a, x-stack: {schedule: '@daily'}}]", SCHEDULE),
        ("deploy", "schedule: '@daily'", SCHEDULE),
        ("deploy", "x-stack: {schedule: '@daily'}", SCHEDULE),
        ("top", "x-stack: {backups: 1}", BACKUPS),
        ("top", "  x-stack: {backups: 1}", "indent it below a service or volume"),
        ("top", "x-stack: {user: &user me, schedule: '@daily'}", SCHEDULE),
    ],
)  # fmt: skip
def test_a_slip_is_refused_at_its_line_with_the_way_out(place: str, line: str, advice: str) -> None:
    with pytest.raises(ComposeError, match=f"^a.yml:{LINES[place]}: ") as refusal:
        load_texts(project(place, line))
    assert advice in str(refusal.value)


def documents(row: Key, name: str, path: str = "") -> Iterator[tuple[str, Any]]:
    """A document for each mapping with fixed keys in the key table, with that key in it."""
    if row.children is not None:
        yield path, {name: {"schedule": "@daily"}}
    below = row.children or ({"a": row.each} if row.each else {})
    for key, child in below.items():
        yield from ((at, {key: one}) for at, one in documents(child, name, f"{path}.{key}"))
    if row.items is not None:
        yield from ((at, [one]) for at, one in documents(row.items, name, path))


@pytest.mark.parametrize("name", OWN_KEYS)
def test_a_key_is_accepted_only_where_it_is_read(name: str) -> None:
    accepted, refusals = set(), []
    for path, document in documents(ROOT, name):
        try:
            check_structure(read_yaml(json.dumps(document), "a.yml")[0])
            accepted.add(path)
        except ComposeError as error:
            refusals.append(str(error))
    assert all(name in refusal for refusal in refusals)
    mounts = {".services.a.volumes", ".services.a.pre_start.volumes"}
    places = {".services.a.ports", ".jobs.a.ports"}
    if name == "x-stack":
        places = {".services.a", ".jobs.a", ".jobs.a.volumes", ".volumes.a", *mounts}
    assert accepted == places


@pytest.mark.parametrize(
    ("main", "override"),
    [
        ("include: [other.yml]", ""),
        ("services: {job: {extends: {file: other.yml, service: web}}}", ""),
        ("services: {web: {image: i}}", "other.yml"),
    ],
)
def test_a_slip_is_found_in_every_file(tmp_path: Path, main: str, override: str) -> None:
    other = project("deploy", "x-stack: {schedule: '@daily'}").encode()
    files = (SourceFile("a.yml", main.encode()), SourceFile(override, other))
    (tmp_path / "other.yml").write_bytes(other)
    source = Source(files[: 1 + bool(override)], str(tmp_path), {}, read_file=read)
    with pytest.raises(ComposeError, match=r"other.yml:7: services.web.deploy.x-stack: has no eff"):
        load(source, "shop")


def read(path: str) -> bytes | None:
    return Path(path).read_bytes() if Path(path).exists() else None


@pytest.mark.parametrize("place", LINES)
@pytest.mark.parametrize(
    "line",
    [
        "x-stack-defaults: &defaults {restart: always}",
        "x-stack-name: shop",
        "x-slack: {schedule: '@daily'}",
        "x-track: true",
        "x-alloy: {http: 12345}",
        "x-allowed-hosts: [example.com]",
        "x-app: {x-stack: {backups: 1}}",
        "x-backup: true",
        "x-: 1",
    ],
)
def test_the_users_extensions_change_nothing(place: str, line: str) -> None:
    loaded = load_texts(project(place, line))
    assert (loaded.compose, loaded.notices) == (load_texts(project(place, "")).compose, ())


@pytest.mark.parametrize(
    ("top", "keys"),
    [
        ("x-stack: &keys {backups: 1}", "*keys"),
        ("x-stack: &keys\n  backups: 1", "{<<: *keys}"),
        ("x-stack:\n  &keys\n  backups: 1", "*keys"),
        ("x-stack:\n  backups: &keys\n    backups: 1\n  note: ours", "*keys"),
        ("x-stack: {backups: &count 1}", "{backups: *count}"),
        ("x-stack: [&keys {backups: 1}]", "*keys"),
        ("x-stack-backups: &keys {backups: 1}", "*keys"),
        ("x-allow: &office [10.0.0.0/8]", "{backups: 1}"),
        ("x-stack: {name: shop, owner: me}", "{backups: 1}"),
    ],
)
def test_anchors_at_the_top_are_the_users_and_the_output_loads_again(top: str, keys: str) -> None:
    loaded = load_texts(f"{top}\n" + project("volume", f"x-stack: {keys}"))
    again = load_texts(json.dumps(render(loaded.root, extensions=True)))
    assert loaded.compose.volumes["data"].policy.backups == 1
    assert again.compose.volumes == loaded.compose.volumes


def test_a_name_is_no_extension() -> None:
    loaded = load_texts("""
        services:
          x-stack:
            image: i
            environment: {x-allow: a}
            labels: {x-stak: b}
            volumes: [x-allow:/d]
        volumes: {x-allow: }
    """)
    (service,) = loaded.compose.services
    assert (service.name, service.environment) == ("x-stack", {"x-allow": "a"})


def test_a_later_file_may_fill_an_empty_key_or_turn_backups_off() -> None:
    later = "volumes: {data: {x-stack: {backups: 0}}}"
    loaded = load_texts(project("volume", "x-stack: {backups: , every: 1h}"), later)
    assert not loaded.compose.volumes["data"].policy.is_wanted
