"""What mounted paths become without a cluster, in the spellings that compose files have."""

import json
import os
from collections.abc import Mapping
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from stack.check.check import check
from stack.check.project_paths import first_deployed
from stack.check.refusals import refusals, translated
from stack.compose.loader import load
from stack.compose.source import Source, SourceFile
from stack.engine_api.backup_policy import BACKUPS_LABEL
from stack.errors import ComposeError
from stack.project_files.facts import facts_of
from stack.project_files.names import volume_key
from stack.translate.stack_spec import StackSpec


def source(directory: Path, *texts: str, files: Mapping[str, str] = {}) -> Source:
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    given = tuple(SourceFile("<stdin>", text.encode()) for text in texts)
    return Source(given, str(directory), {"PWD": str(directory)}, str(directory))


def web(*mounts: str, more: str = "") -> str:
    return f"services:\n  web:\n    image: i:1\n    volumes: [{', '.join(mounts)}]\n{more}"


def keyed(path: str, keys: str, target: str = "/d") -> str:
    return f"{{type: bind, source: {path}, target: {target}, x-stack: {{{keys}}}}}"


def deployed(given: Source, stack: str = "shop") -> StackSpec:
    wanted = translated(first_deployed(load(given, stack))[0])
    assert not refusals(wanted)
    return wanted


def mounts(given: Source) -> list[dict[str, Any]]:
    containers = (one["TaskTemplate"]["ContainerSpec"] for one in deployed(given).services)
    return [mount for one in containers for mount in one.get("Mounts", ())]


def said(given: Source) -> list[str]:
    return [f"{one.severity.value} {one.mark.line}: {one.message}" for one in check(given, "shop")]


@pytest.mark.parametrize(
    ("mount", "command", "warning", "in_deploy"),
    [
        ("./conf.d:/a:ro", "a", "./conf.d does not exist", False),
        ("./nginx.conf:/a:ro", "a", "./nginx.conf does not exist", True),
        ("./.htpasswd:/a:ro", "a", "./.htpasswd does not exist", True),
        ("./Caddyfile:/a:ro", "a", "./Caddyfile does not exist", True),
        ("./bin/start.sh:/a:ro", "a", "./bin/start.sh: a script with CRLF", True),
        ("./bin:/app", "sh /app/start.sh", "./bin/start.sh: a script with CRLF", True),
        ("./bin:/app:ro", "python3 /app/module.py", "./bin/start.sh: a script with CRLF", False),
    ],
)
def test_a_deployment_warns_of_a_path_only_if_it_keeps_the_service_from_running(
    tmp_path: Path, mount: str, command: str, warning: str, *, in_deploy: bool
) -> None:
    files = {
        "bin/start.sh": "#!/bin/sh\r\ntrue\r\n",
        "bin/module.py": "#!/usr/bin/python3\r\n",
        "bin/fine.sh": "#!/bin/sh\necho '\r\n'\n",
    }
    given = source(tmp_path, web(mount, more=f"    command: {command}\n"), files=files)
    _, notes = first_deployed(load(given, "shop"))
    (note,) = (one for one in notes if one.level == "warning")
    assert note.text.startswith(warning)
    assert note.notice.in_deploy == in_deploy
    assert any(line.startswith(f"warning 4: {warning}") for line in said(given))


def test_braces_in_the_name_of_a_path_are_text(tmp_path: Path) -> None:
    (mount,) = mounts(source(tmp_path, web("'./{{name}}:/d'")))
    assert mount["Type"] == "volume"


@pytest.mark.parametrize(
    ("mount", "expected"),
    [
        ("./data/:/d", "shop_dir-data"),
        ("'./data:/d:Z'", "shop_dir-data"),
        ("'${PWD}/data:/d'", "shop_dir-data"),
        ("{type: bind, source: $PWD/a/../data, target: /d}", "shop_dir-data"),
        ("{type: bind, source: data, target: /d}", "shop_dir-data"),
        ("'~/data:/d'", f"shop_{volume_key('~/data', is_file=False)}"),
        ("'~:/d'", "{}"),
        ("'{}/data:/d'", "{}/data"),
        ("'./d-{{.Task.Slot}}:/d'", "{}/d-{{.Task.Slot}}"),
        (keyed("./data", "host_path: true"), "{}/data"),
        (keyed("./data", "same_on_all_nodes: true"), "{}/data"),
    ],
)
def test_which_spellings_are_paths_of_the_project(
    tmp_path: Path, mount: str, expected: str
) -> None:
    given = source(tmp_path, web(mount.replace("{}", str(tmp_path))))
    assert [one["Source"] for one in mounts(given)] == [expected.replace("{}", str(tmp_path))]
    assert not deployed(given).notes


def test_paths_of_other_files_are_named_from_the_project(tmp_path: Path) -> None:
    other = "services: {db: {image: i, volumes: ['./data:/d']}}"
    main = "include: [inc/c.yml]\n" + web(more="    extends: {file: base/c.yml, service: db}")
    later = "services: {web: {volumes: ['./late:/l']}}"
    given = source(tmp_path, main, later, files={"inc/c.yml": other, "base/c.yml": other})
    names = {one["Source"] for one in mounts(given)}
    assert names == {"shop_dir-base--data", "shop_dir-inc--data", "shop_dir-late"}


def test_a_writer_whose_profile_is_off_counts(tmp_path: Path) -> None:
    tool = "  issue: {image: i, profiles: [tools], volumes: ['./certs:/certs', './own:/own']}"
    given = source(tmp_path, web("'./certs:/certs:ro'", more=tool))
    assert [one["Source"] for one in mounts(given)] == ["shop_dir-certs"]
    assert not any("./own" in one for one in said(given))


def test_an_invalid_mount_of_another_profile_stops_nothing(tmp_path: Path) -> None:
    tool = f"  dev: {{image: i, profiles: [dev], volumes: [{keyed('/srv', 'backups: 1')}]}}"
    assert not mounts(source(tmp_path, web("'./a:/a:ro'", more=tool), files={"a": "a"}))


def test_a_path_in_the_home_directory_has_one_name_for_all_users(tmp_path: Path) -> None:
    def of_user(name: str) -> StackSpec:
        home = tmp_path / name
        given = source(home, web("'~/notes:/n'", "'~/rc:/rc:ro'"), files={"notes/a": "a", "rc": ""})
        project = home / "src" / name
        project.mkdir(parents=True)
        return deployed(Source(given.files, str(project), {}, str(home)))

    first, second = of_user("ann"), of_user("bo")
    assert (first.services, first.secrets) == (second.services, second.secrets)


def test_different_paths_have_different_valid_names(tmp_path: Path) -> None:
    parts = ("a", "b", "-", "/", ".", " ", "é")
    paths = {"".join(one) for length in (1, 2, 3, 4) for one in product(parts, repeat=length)}
    assert len({volume_key(one, is_file=False) for one in paths}) == len(paths)
    name = "é " + "x" * 200
    given = source(tmp_path, web(f"'./{name}:/a'", "'./-:/b:ro'"), files={name: "", "-": ""})
    assert len(deployed(given, "s" * 50).secrets) == 2


def test_the_keys_of_a_volume_count_for_all_mounts_of_the_path(tmp_path: Path) -> None:
    found = mounts(source(tmp_path, web(keyed("./data/db", "backups: 1"), "./data:/all")))
    assert [BACKUPS_LABEL in one["VolumeOptions"]["Labels"] for one in found] == [True, True]
    with pytest.raises(ComposeError, match="backups: is only for a relative path"):
        mounts(source(tmp_path, web(keyed("/srv/db", "backups: 1"))))


MIB = "x" * (1 << 20)


@pytest.mark.parametrize(
    ("text", "files", "words"),
    [
        (web("'./mnt:/m:rshared'"), {}, "propagation rshared"),
        (web("./d:/d", more="volumes: {dir-d: }"), {}, "which the file declares"),
        (web(keyed("./d", "backups: 1"), keyed("./d", "scratch: true", "/e")), {}, "other keys"),
        (
            web(keyed("./d", "host_path: true"), keyed("./d/e", "host_path: false", "/e")),
            {},
            "says",
        ),
    ],
    ids=["propagation", "name", "keys", "hosts"],
)
def test_check_refuses_at_the_line(
    tmp_path: Path, text: str, files: dict[str, str], words: str
) -> None:
    found = said(source(tmp_path, text, files=files))
    assert any(one.startswith("error 4: ") and words in one for one in found), found


def test_check_is_silent_about_paths_that_need_no_change(tmp_path: Path) -> None:
    text = web("'./settings:/settings:ro'", "./data:/data")
    assert said(source(tmp_path, text, files={"settings": "x"})) == []


@pytest.mark.parametrize(
    ("files", "archives", "words"),
    [
        ({"d/model": MIB * 5, "d/settings": "s"}, 1, "belongs to the project"),
        ({"d/model": MIB * 5, "d/z/PG_VERSION": "16"}, 0, "is filled once"),
    ],
    ids=["model", "database"],
)
def test_a_large_path_is_the_projects_and_a_database_the_clusters(
    tmp_path: Path, files: dict[str, str], archives: int, words: str
) -> None:
    given = source(tmp_path, web("./d:/d"), files=files)
    assert len(deployed(given).secrets) == archives
    _, notes = first_deployed(load(given, "shop"))
    assert words in notes[0].text


DATA = {"Type": "bind", "Source": "/home/u/shop/data", "Target": "/d"}
ONLY_READ = {**DATA, "ReadOnly": True}


@pytest.mark.parametrize(
    ("mount", "state", "earlier", "counts"),
    [
        (DATA, "pending", DATA, False),
        (DATA, "running", DATA, True),
        (DATA, "shutdown", DATA, True),
        (DATA, "running", {**DATA, "Type": "volume", "Source": "shop_dir-data"}, False),
        (ONLY_READ, "running", ONLY_READ, True),
        (ONLY_READ, "shutdown", ONLY_READ, False),
        (ONLY_READ, "shutdown", DATA, True),
    ],
)
def test_a_rejected_bind_mount_counts_only_if_a_task_has_had_it(
    mount: object, state: str, earlier: object, *, counts: bool
) -> None:
    template, before = ({"ContainerSpec": {"Mounts": [one]}} for one in (mount, earlier))
    service = {"ID": "s", "Spec": {"Name": "shop_db", "Mode": {}, "TaskTemplate": template}}
    rejected = {"State": "rejected", "Reason": "no-bind-source"}
    tasks = [
        {"ServiceID": "s", "Spec": template, "Status": rejected},
        {"ServiceID": "s", "Spec": before, "Status": {"State": state}},
    ]
    services, tasks = json.loads(json.dumps([[service], tasks]))
    assert bool(facts_of("shop", services, {"Volumes": []}, tasks).binds) == counts


@pytest.mark.parametrize(
    ("mode", "volumes"), [("ro", ["copy-dir-b"]), ("rw", ["dir-a", "dir-b", "dir-c"])]
)
def test_paths_beyond_one_request_are_stored(tmp_path: Path, mode: str, volumes: list[str]) -> None:
    files = {"a/f": MIB * 3, "b/f": MIB * 3 + "largest", "c/f": MIB * 3}
    given = source(tmp_path, web(*(f"./{name}:/{name}:{mode}" for name in "abc")), files=files)
    assert not [line for line in said(given) if line.startswith("error")]
    assert [one["Source"].removeprefix("shop_") for one in mounts(given)] == volumes


def test_check_names_a_path_that_no_deployment_sends(tmp_path: Path) -> None:
    given = source(tmp_path, web("./data:/d"), files={"data/sparse": ""})
    os.truncate(tmp_path / "data/sparse", 19 * 10**9)
    assert "more than a deployment sends" not in str(said(given))
    os.truncate(tmp_path / "data/sparse", 21 << 30)
    assert "warning 4: ./data has more than a deployment sends" in str(said(given))


@pytest.mark.parametrize("name", [".DS_Store", "._a", "Thumbs.db", "a:Zone.Identifier"])
def test_the_files_of_a_desktop_change_no_deployment(tmp_path: Path, name: str) -> None:
    file = web("./site:/s:ro", "./data:/d")
    before = deployed(source(tmp_path, file, files={"site/a": "a", "data/.keep": ""}))
    after = deployed(source(tmp_path, file, files={f"site/{name}": "x", f"data/{name}": "x"}))
    assert (after.services, after.secrets) == (before.services, before.secrets)
