"""Edits of a project's files arrive or are named, and no checkout deletes a file in silence."""

import json
import re
import shlex

import pytest

from stack.engine.connection import Connection
from stack.engine.early_responses import Request
from stack.project_files.disk import ProjectDisk
from tests.simulation.shop_checkouts import Shop, shop

__all__ = ["shop"]

APP = "shop_dir-app"


def in_project(shop: Shop, *arguments: str, code: int = 0) -> str:
    return shop.stack("-f", str(shop.here / "compose.yml"), *arguments, code=code)


@pytest.mark.parametrize("local_data", [{}, {"app/db.sqlite3": "local"}])
def test_a_file_that_is_deployed_first_and_committed_later_blocks_no_edit(
    shop: Shop, local_data: dict[str, str]
) -> None:
    shop.write({"app/main.py": "1", "app/db.py": "1", **local_data})
    shop.commit("app/main.py")
    shop.deploy(web=["./app:/app"])
    shop.container_writes(APP, {"db.sqlite3": "rows"})
    shop.write({"app/main.py": "2", "app/db.py": "2"})
    shop.commit("app/db.py")
    shop.deploy("--strict")
    assert shop.files(APP) == {"main.py": "2", "db.py": "2", "db.sqlite3": "rows"}


@pytest.mark.parametrize("size", [1, 3])
def test_round_trips_do_not_grow_with_the_mounted_paths(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    def noting(client: Connection, requests: list[Request], prefix: str) -> object:
        trips.append(" ".join(request.target for request in requests))
        return exchange(client, requests, prefix)

    def write(text: str) -> None:
        shop.write({f"{path}{n}/main.py": text for path in ("app", "conf") for n in range(size)})

    write("1")
    shop.commit(".")
    shop.deploy(**{f"web{n}": [f"./app{n}:/app", f"./conf{n}:/conf:ro"] for n in range(size)})
    shop.container_writes("shop_dir-app0", {"log": "line"})
    trips: list[str] = []
    exchange = Connection._exchange
    monkeypatch.setattr(Connection, "_exchange", noting)
    shop.deploy("--detach")
    assert len(trips) <= 5, trips
    trips.clear()
    write("2")
    shop.deploy("--no-backup")
    assert [trip.count("/compare") for trip in trips if "/compare" in trip] == [size]
    assert not any("/shop/deploy" in trip for trip in trips[8:]), trips
    assert shop.files("shop_dir-app0") == {"main.py": "2", "log": "line"}


def test_the_diff_names_a_large_path_without_packing_it(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.write({"app/model": "1"})
    shop.deploy(web=["./app:/app"])
    shop.write({"app/model": "2" * (5 << 20)})
    monkeypatch.delattr(ProjectDisk, "packed")
    printed = in_project(shop, "diff", "--resolve-image", "never", code=10)
    assert "./app: its content has changed" in printed


def patched_and_edited(shop: Shop) -> None:
    shop.write({"app/main.py": "1", "app/lib/db.py": "1"})
    shop.commit("app")
    shop.deploy(web=["./app:/app"], other={})
    shop.container_writes(APP, {"main.py": "patched"})
    shop.write({"app/main.py": "2"})


def test_a_withheld_edit_is_refused_before_anything_changes(shop: Shop) -> None:
    patched_and_edited(shop)
    before = shop.task_ids("web", "other")
    printed = shop.deploy(code=1, web=["./app:/app"], other={"command": "new"})
    assert printed.endswith("--accept ./app/main.py\n")
    assert "--accept ./app/main.py" in shop.deploy("--dry-run", code=1)
    assert shop.task_ids("web", "other") == before
    shop.follow(printed, "--overwrite")
    assert shop.files(APP)["main.py"] == "2"
    shop.deploy()


def test_the_diff_shows_withheld_edits(shop: Shop) -> None:
    patched_and_edited(shop)
    diff = ("diff", "--resolve-image", "never")
    assert in_project(shop, *diff).endswith("these edits are withheld\n    ./app/main.py\n")
    [change] = json.loads("[" + in_project(shop, *diff, "--format", "json").partition("[\n")[2])
    assert (change["name"], change["is_carried_out"]) == (APP, False)


@pytest.mark.parametrize("name", ["./app/main.py", "app/main.py", "./app"])
def test_an_accepted_edit_is_left_out(shop: Shop, name: str) -> None:
    patched_and_edited(shop)
    assert "./app/main.py" in shop.deploy("--strict", "--accept", name)
    assert shop.files(APP)["main.py"] == "patched"


def test_accepting_one_edit_hides_no_later_one(shop: Shop) -> None:
    patched_and_edited(shop)
    shop.write({"app/lib/db.py": "2"})
    assert "--accept ./app/lib/db.py" in shop.deploy("--accept", "./app/main.py", code=1)


def test_a_withheld_edit_does_not_stop_the_deployment_of_another_service(shop: Shop) -> None:
    patched_and_edited(shop)
    in_project(shop, "up", "-d", "--resolve-image", "never", "other")


def test_what_only_containers_have_changed_stops_neither_laptop_nor_pipeline(shop: Shop) -> None:
    patched_and_edited(shop)
    shop.write({"app/main.py": "1"})
    shop.deploy()
    shop.move("pipeline")
    shop.deploy()
    assert shop.files(APP)["main.py"] == "patched"


def test_a_committed_file_that_was_changed_under_compose_is_no_edit(shop: Shop) -> None:
    shop.write({"app/state": "seed", "app/main.py": "1"})
    shop.commit("app")
    laptop = shop.here
    shop.move("server", machine="h1")
    shop.write({"app/state": "live"})
    shop.deploy(web=["./app:/app"])
    shop.here = laptop
    shop.work_on("laptop")
    shop.deploy(web=["./app:/app"])
    shop.deploy()
    shop.write({"app/state": "edited"})
    shop.deploy(code=1)
    assert shop.files(APP)["state"] == "live"


@pytest.mark.parametrize("placeholder", ["", "{}"])
def test_another_checkout_does_not_replace_a_text_file_from_a_node_unasked(
    shop: Shop, placeholder: str
) -> None:
    shop.write({"acme.json": placeholder})
    laptop = shop.here
    shop.move("server", machine="h1")
    for text in ("keys", "edited keys"):
        shop.write({"acme.json": text})
        shop.deploy(web=["./acme.json:/acme.json"])
    shop.here = laptop
    shop.work_on("laptop")
    printed = shop.deploy(code=2, web=["./acme.json:/acme.json"])
    assert shop.archived("web") == {"acme.json": "edited keys"}
    shop.write({"acme.json": "edited keys"})
    shop.deploy()
    shop.write({"acme.json": "other"})
    shop.follow(printed, "--overwrite")
    shop.write({"acme.json": "next"})
    shop.deploy()
    assert shop.archived("web") == {"acme.json": "next"}


def test_a_deleted_file_that_stays_is_named_with_a_command_that_deletes_it(shop: Shop) -> None:
    shop.write({"app/main.py": "1", "app/settings": "1"})
    shop.commit("app")
    shop.deploy(web=["./app:/app"])
    shop.container_writes(APP, {"settings": "own"})
    (shop.here / "app/settings").unlink()
    printed = shop.deploy("--strict")
    assert "the removal of ./app/settings will not arrive" in printed
    assert shop.files(APP) == {"main.py": "1", "settings": "own"}
    [options] = re.findall(r"`stack deploy (--overwrite .*?)`", printed)
    shop.deploy(*shlex.split(options))
    assert shop.files(APP) == {"main.py": "1"}


def test_a_static_site_on_a_node_without_git_is_told_to_mount_it_read_only(shop: Shop) -> None:
    shop.work_on("h1")
    shop.write({"html/index.html": "1"})
    shop.deploy(web=["./html:/html"])
    shop.move("laptop")
    shop.write({"html/index.html": "2"})
    printed = shop.deploy(code=1)
    assert "containers may have written ./html/index.html" in printed
    assert "add :ro" in printed
    shop.deploy("--accept", "./html", web=["./html:/html:ro"])  # its files may be data
    assert shop.archived("web") == {"html/index.html": "2"}


@pytest.mark.parametrize(
    ("mode", "tracked"), [("ro", "site.conf"), ("ro", ".gitkeep"), ("rw", "site.conf")]
)
def test_a_clone_that_lacks_an_ignored_file_is_refused_until_it_asks_to_delete_it(
    shop: Shop, mode: str, tracked: str
) -> None:
    shop.write({f"conf/{tracked}": "1", "conf/htpasswd": "secret", ".gitignore": "htpasswd\n"})
    shop.commit(".")
    shop.deploy(web=[f"./conf:/conf:{mode}"])
    shop.move("clone")
    (shop.here / "conf/htpasswd").unlink()
    printed = shop.deploy(code=2)
    assert "would lose ./conf/htpasswd, which git ignores" in printed
    assert "conf/htpasswd" in shop.archived("web")
    shop.follow(printed, "--overwrite")
    assert "conf/htpasswd" not in shop.archived("web")
    shop.deploy()


def test_the_output_of_a_new_build_replaces_that_of_the_last(shop: Shop) -> None:
    shop.write({"dist/app.1a.js": "1", "dist/.DS_Store": "", ".gitignore": "*.js\n.DS_Store\n"})
    shop.commit(".")
    shop.deploy(web=["./dist:/html:ro"])
    (shop.here / "dist/.DS_Store").unlink()
    (shop.here / "dist/app.1a.js").rename(shop.here / "dist/app.2b.js")
    assert "./dist/app.1a.js: removed" in shop.deploy("--strict")
    assert shop.archived("web") == {"dist/app.2b.js": "1"}


@pytest.mark.parametrize(
    ("mode", "command"), [("ro", "restart"), ("rw", "restart"), ("ro", "start")]
)
def test_a_restart_names_the_command_that_sends_an_edited_file(
    shop: Shop, mode: str, command: str
) -> None:
    shop.write({"app.conf": "1", "other.conf": "1"})
    shop.deploy(web=[f"./app.conf:/app.conf:{mode}", "./other.conf:/other.conf:ro"])
    assert "edits" not in in_project(shop, command, "web")
    shop.write({"app.conf": "2"})
    printed = in_project(shop, command, "web")
    [advice] = re.findall(r"edits of ./app.conf: `stack (.*)` sends them", printed)
    shop.stack(*shlex.split(advice), "--resolve-image", "never")
    assert shop.archived("web")["app.conf"] == "2"


def test_a_restart_names_an_edited_config(shop: Shop) -> None:
    web = {"image": "i", "network_mode": "none", "configs": ["site"]}
    project = {"name": "shop", "services": {"web": web}, "configs": {"site": {"file": "site.conf"}}}
    shop.write({"site.conf": "1", "compose.yml": json.dumps(project)})
    shop.deploy()
    assert "edits" not in in_project(shop, "restart")
    shop.write({"site.conf": "2"})
    assert "your edits of config site" in in_project(shop, "restart")


def test_an_anonymous_volume_does_not_make_paths_belong_to_the_host(shop: Shop) -> None:
    shop.deploy(web=["./data:/data", "/state"])
    assert "./data belongs to the cluster: volume shop_dir-data" in shop.stack("status", "shop")
