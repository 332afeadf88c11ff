"""What a deployment decides about mounted paths: the real ``stack``, leader and delivery rule.

No program runs in the containers; a test writes for them. Projects are in no git repository unless
a test makes one.
"""

import re
import shutil
import subprocess
from typing import Any

import pytest

from stack.check.refusals import translated
from stack.cli.projects import deployable
from stack.project_files.tracked import Tracked
from tests.simulation.shop_checkouts import Shop, shop

__all__ = ["shop"]


def keyed(mount: str, **keys: Any) -> dict[str, Any]:
    source, target, *options = mount.split(":")
    long = {"type": "bind", "source": source, "target": target, "read_only": bool(options)}
    return long | {"x-stack": keys}


def with_replicas(*mounts: Any, **deploy: Any) -> dict[str, Any]:
    return {"volumes": list(mounts), "deploy": deploy or {"replicas": 3}}


def is_quiet(printed: str) -> bool:
    return "warning" not in printed and "note:" not in printed


DATA = "shop_dir-data"


# what is only read


def test_an_edit_replaces_exactly_the_tasks_that_mount_it(shop: Shop) -> None:
    shop.write({"a.conf": "a", "b.conf": "b", "conf/x": "x", "conf/.git/HEAD": ""})
    a, b = ["./a.conf:/a:ro", "./conf:/conf:ro"], ["./b.conf:/b:ro,z", "./conf:/conf:ro"]
    assert is_quiet(shop.deploy("--strict", a=a, b=b))
    assert (shop.archived("a"), shop.mounts("a")) == ({"a.conf": "a", "conf/x": "x"}, {})
    assert len(shop.cluster.state.secrets) == 3
    before = {name: shop.tasks(name)[0].id for name in "ab"}
    shop.move("clone", machine="h3")
    shop.deploy("--dry-run")
    shop.write({"a.conf": "edited"})
    shop.deploy()
    assert [name for name in "ab" if shop.tasks(name)[0].id != before[name]] == ["a"]
    shop.stack("rollback", "shop")
    assert shop.archived("a")["a.conf"] == "a"


def test_a_checkout_without_the_files_does_not_take_them_away(shop: Shop) -> None:
    assert "warning" not in shop.deploy(web=["./certs:/certs:ro"])
    shop.deploy()
    shop.write({"certs/key": "k"})
    shop.deploy()
    shutil.rmtree(shop.here / "certs")
    assert "compose.yml:1: services.web.volumes[0]: ./certs does not exist" in shop.deploy(code=2)
    shop.write({"certs/.gitkeep": ""})
    assert "loses the files" in shop.deploy("--strict", code=2)
    assert shop.archived("web") == {"certs/key": "k"}


@pytest.mark.parametrize("machine", ["laptop", "h3"])
@pytest.mark.parametrize("mount", ["./certs/live:/live", "./certs:/certs", "./certs:/certs:ro"])
def test_nor_does_it_with_another_mount_of_them(shop: Shop, machine: str, mount: str) -> None:
    shop.write({"certs/live/key": "k"})
    shop.deploy(web=["./certs/live:/live:ro"])
    shutil.rmtree(shop.here / "certs")
    shop.work_on(machine)
    assert "the running service has files there" in shop.deploy(web=[mount], code=2)
    (shop.here / "certs/live").mkdir(parents=True)
    assert "loses the files" in shop.deploy()
    assert is_quiet(shop.deploy())


def test_only_the_path_with_create_host_path_false_has_to_exist(shop: Shop) -> None:
    www = keyed("./www:/www:ro") | {"bind": {"create_host_path": False}}
    assert "create_host_path is false" in shop.deploy(web=[www, "./www/up:/up"], code=2)
    shop.write({"www/index": "i"})
    shop.deploy()


def test_a_written_path_in_a_directory_that_is_read_is_mounted_inside(shop: Shop) -> None:
    shop.write({"www/index": "i", "www/up/old": "o", "www/state": "s"})
    shop.deploy(web=["./www:/www:ro"], app=["./www/up:/up", "./www/state:/state"])
    inside = {"/www/up": "shop_dir-www--up", "/www/state": "shop_file-www--state/state"}
    assert (shop.sent("web"), shop.mounts("web")) == ({"/www": "www"}, inside)
    assert len(shop.nodes("web", "app")) == 1


def test_steps_get_the_paths_too(shop: Shop) -> None:
    shop.write({"init.sh": "true"})
    step = {"command": ["sh"], "volumes": ["./init.sh:/init.sh:ro", "./data:/data"]}
    shop.describe(db={"volumes": ["./data:/data:ro"], "pre_start": [step]})
    shown = shop.stack("config", "shop", "-c", str(shop.here / "compose.yml"), "--objects")
    assert str(shop.here) not in shown
    assert "shop_dir-data" in shown
    assert "(stack deploy fails)" not in shown


# what is written, from a machine that is no node


def test_a_volume_stays_whatever_machine_deploys(shop: Shop) -> None:
    first = shop.deploy("--strict", db=["./data:/data"], saver=["./data/dumps:/dumps:ro"])
    assert "./data is kept in the volume shop_dir-data" in first
    assert not (shop.here / "data").exists()
    assert shop.mounts("saver") == {"/dumps": "shop_dir-data/dumps"}
    shop.container_writes(DATA, {"rows": "1"})
    node = shop.nodes("db")
    shop.move("on-node", machine="h3")
    assert is_quiet(shop.deploy("--dry-run"))
    shop.stack("rm", "shop")
    shop.deploy(renamed=["./data:/elsewhere"])
    assert (shop.mounts("renamed"), shop.nodes("renamed")) == (
        {"/elsewhere": "shop_dir-data"},
        node,
    )


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (["./d/db:/db"], ["./d:/d"], {"/d": "shop_dir-d", "/d/db": "shop_dir-d--db"}),
        (["./d:/d"], ["./d/db:/db"], {"/db": "shop_dir-d/db"}),
        (["./d:/d", "./d/db:/db"], ["./d/db:/db"], {"/db": "shop_dir-d/db"}),
        (["./d:/d"], ["./d:/d:ro"], {"/d": "shop_dir-d"}),
        (["./d/db:/db"], ["./d:/d:ro"], {"/d/db": "shop_dir-d--db"}),
    ],
)
def test_other_mounts_of_the_same_data_show_it(
    shop: Shop, before: list[str], after: list[str], expected: dict[str, str], *, is_removed: bool
) -> None:
    shop.deploy(db=before)
    shop.container_writes(shop.mounts("db")[before[0].partition(":")[2]], {"rows": "1"})
    if is_removed:
        shop.stack("rm", "shop")
    shop.deploy("--no-protect-data", db=after)
    assert shop.mounts("db") == expected


def test_the_output_of_config_deploys_the_same_stack(shop: Shop) -> None:
    shop.write({"a.conf": "a"})
    shop.deploy(db=["./data:/data", "./a.conf:/a:ro", keyed("./cache:/cache", scratch=True)])
    shop.write({"compose.yml": shop.stack("config", "shop", "-c", str(shop.here / "compose.yml"))})
    shop.deploy("--dry-run")


def test_a_volume_with_a_relative_device_is_that_path(shop: Shop) -> None:
    volumes = {"rows": {"driver_opts": {"type": "none", "o": "bind", "device": "./data"}}}
    shop.deploy(volumes=volumes, db=["rows:/rows"], saver=["./data:/data:ro"])
    assert (shop.mounts("db"), shop.mounts("saver")) == (
        {"/rows": "shop_dir-data"},
        {"/data": "shop_dir-data"},
    )
    shop.deploy("--dry-run")


def test_a_global_service_has_a_volume_on_each_node(shop: Shop) -> None:
    said = shop.deploy(agent=with_replicas("./state:/state", mode="global"))
    assert "each has a ./state of its own" in said


def test_a_checkout_that_lacks_a_filled_path_changes_nothing(shop: Shop) -> None:
    shop.write({"app.db": "rows", "conf/a": "a"})
    assert "are kept in volumes" in shop.deploy(app=["./app.db:/db", "./conf:/c"])
    shop.write({"conf/a": "edited"})
    shop.deploy()
    shop.move("pipeline")
    (shop.here / "app.db").unlink()
    (shop.here / "conf/a").unlink()
    shop.deploy("--dry-run")
    shop.deploy()
    assert shop.files("shop_dir-conf") == {"a": "edited"}
    assert shop.files("shop_file-app.db") == {"app.db": "rows"}


def test_a_file_that_a_checkout_lacks_is_named_and_a_rollback_brings_it_back(shop: Shop) -> None:
    shop.write({"conf/a": "a", "conf/local": "l"})
    shop.deploy(web=["./conf:/conf"])
    (shop.here / "conf/local").unlink()
    assert "./conf/local: removed" in shop.deploy("--strict")
    assert shop.files("shop_dir-conf") == {"a": "a"}
    shop.stack("rollback", "shop")
    assert shop.files("shop_dir-conf") == {"a": "a", "local": "l"}


@pytest.mark.parametrize("is_written", [False, True])
def test_adding_ro_is_refused_only_if_containers_have_written(
    shop: Shop, *, is_written: bool
) -> None:
    shop.write({"conf/a": "a"})
    shop.deploy(web=with_replicas("./conf:/conf"))
    assert len(shop.nodes("web")) == 1
    if is_written:
        shop.container_writes("shop_dir-conf", {"state": "s"})
        shop.deploy(web=with_replicas("./conf:/conf:ro"), code=1)
    accepted = ("--accept", "./conf") if is_written else ()
    said = shop.deploy(*accepted, web=with_replicas("./conf:/conf:ro"))
    assert ("no longer shows what containers have written" in said) == is_written
    assert len(shop.nodes("web")) == 3
    assert is_quiet(shop.deploy())


def test_a_service_sees_what_a_tool_of_another_profile_writes(shop: Shop) -> None:
    tool = {"volumes": ["./certs:/certs"], "profiles": ["tools"]}
    shop.deploy(web=["./certs:/certs:ro"], issue=tool)
    before = shop.task_ids("web")
    shop.deploy("--profile", "tools")
    assert shop.mounts("web") == shop.mounts("issue") == {"/certs": "shop_dir-certs"}
    assert shop.task_ids("web") == before


def test_an_edit_restarts_only_the_services_that_see_it(shop: Shop) -> None:
    shop.write({"main.py": "1", "nginx.conf": "n"})
    shop.describe(app=[".:/app"], db=["./data/db:/db"], proxy=["./nginx.conf:/n:ro"])
    shop.deploy()
    assert shop.mounts("db") == {"/db": "shop_dir-data--db"}
    shop.container_writes("shop_dir-data--db", {"rows": "1"})
    before = shop.task_ids("app", "db", "proxy")
    shop.write({"main.py": "2"})
    shop.deploy("--strict")
    after = shop.task_ids("app", "db", "proxy")
    assert [one == other for one, other in zip(before, after, strict=True)] == [False, True, True]


def test_a_local_database_is_named_and_withheld_while_source_arrives(shop: Shop) -> None:
    shop.write({"app/main.py": "1", "app/app.db": "seed"})
    shop.commit("app/main.py")
    shop.deploy(app=["./app:/app"])
    shop.container_writes("shop_dir-app", {"app.db": "rows", "cache/x": "c"})
    before = shop.task_ids("app")
    shop.write({"app/app.db-wal": "local"})
    assert "./app/app.db-wal will not arrive" in shop.deploy("--strict")
    assert shop.task_ids("app") == before
    shop.write({"app/main.py": "2"})
    shop.deploy("--strict")
    assert shop.files("shop_dir-app") == {"main.py": "2", "app.db": "rows", "cache/x": "c"}


def test_an_edit_is_not_promised_while_the_node_of_its_data_is_away(shop: Shop) -> None:
    shop.write({"conf/app.conf": "one"})
    shop.deploy(web=with_replicas("./conf:/conf", placement={"constraints": ["node.hostname==h1"]}))
    host = shop.cluster.hosts["h1"]
    shop.container_writes("shop_dir-conf", {"state.json": "made"})
    shop.cluster.cut(host)
    shop.write({"conf/app.conf": "two"})
    assert "changes in ./conf may not arrive" in shop.deploy("--no-atomic", code=None)
    host.is_connected = True
    host.wake.set()
    shop.cluster.run_for(5)
    assert "./conf/app.conf will not arrive" in shop.deploy()


def test_untracked_settings_stay_when_the_only_write_was_a_lock_file(shop: Shop) -> None:
    shop.write({"app/main.py": "1", "app/.env": "e"})
    shop.commit("app/main.py")
    shop.deploy(app=["./app:/app"])
    shop.container_writes("shop_dir-app", {"server.pid": "1"})
    shop.write({"app/main.py": "2"})
    shop.deploy()
    shop.container_deletes("shop_dir-app", "server.pid")
    shop.stack("service", "update", "--force", "shop_app")
    assert shop.files("shop_dir-app") == {"main.py": "2", ".env": "e"}


def test_a_file_that_git_no_longer_tracks_stays(shop: Shop) -> None:
    shop.write({"app/main.py": "1", "app/settings": "s"})
    shop.commit("app")
    shop.deploy(app=["./app:/app"])
    shop.container_writes("shop_dir-app", {"cache/x": "c"})
    subprocess.run(["git", "rm", "-q", "--cached", "app/settings"], cwd=shop.here, check=True)
    shop.write({"app/main.py": "2"})
    shop.deploy("--strict")
    assert shop.files("shop_dir-app") == {"main.py": "2", "settings": "s", "cache/x": "c"}


def test_a_tracked_file_that_a_container_of_compose_has_changed_is_data(shop: Shop) -> None:
    shop.write({"data/manifest": "seed"})
    shop.commit("data")
    laptop = shop.here
    shop.move("server", machine="h1")
    shop.write({"data/manifest": "live", "data/log.2": "rows"})
    shop.deploy(db=["./data:/data"])
    shop.deploy()
    shop.here = laptop
    shop.work_on("laptop")
    assert "./data/manifest will not arrive" in shop.deploy(db=["./data:/data"])
    assert shop.files(DATA) == {"manifest": "live", "log.2": "rows"}


@pytest.mark.parametrize("committed", ["app.db", "main.py"])
def test_a_single_database_of_compose_is_not_replaced_by_a_laptops(
    shop: Shop, committed: str
) -> None:
    shop.write({"app.db": "seed\0", "main.py": "1"})
    shop.commit(committed)
    laptop = shop.here
    shop.move("server", machine="h1")
    shop.write({"app.db": "orders\0"})
    assert "belongs to the cluster" in shop.deploy(app=["./app.db:/app.db"])
    shop.deploy()
    shop.here = laptop
    shop.work_on("laptop")
    shop.deploy(app=["./app.db:/app.db"])
    assert shop.files("shop_file-app.db") == {"app.db": "orders\0"}


def test_the_printed_overwrite_lists_what_it_discards_and_happens_once(shop: Shop) -> None:
    shop.write({"data/app.db": "seed"})
    shop.deploy(db=["./data:/data"])
    shop.container_writes(DATA, {"app.db": "rows", "app.db-wal": "more"})
    shop.write({"data/app.db": "local"})
    said = shop.deploy(code=1)
    listed = shop.deploy("--overwrite", "./data/app.db", "--dry-run", code=10)
    assert "./data/app.db-wal: --overwrite discards" in listed
    assert shop.files(DATA) == {"app.db": "rows", "app.db-wal": "more"}
    shop.follow(said, "--overwrite")
    assert shop.files(DATA) == {"app.db": "local"}
    shop.container_writes(DATA, {"app.db": "new rows"})
    shop.stack("service", "update", "--force", "shop_db")
    assert is_quiet(shop.deploy("--dry-run"))
    assert shop.files(DATA) == {"app.db": "new rows"}


@pytest.mark.parametrize("option", ["--overwrite", "--use-directory", "--use-volume"])
def test_an_option_for_a_path_that_is_not_mounted_is_refused(shop: Shop, option: str) -> None:
    assert "they have ./data" in shop.deploy(option, "./dta", db=["./data:/data"], code=2)
    assert not shop.cluster.state.services


@pytest.mark.parametrize("is_removed", [False, True])
def test_another_path_at_the_same_target_is_refused(shop: Shop, *, is_removed: bool) -> None:
    shop.deploy(web=["./uploads:/files"])
    shop.container_writes("shop_dir-uploads", {"a.jpg": "a"})
    if is_removed:
        shop.stack("rm", "shop")
    assert "--accept ./uploads" in shop.deploy(web=["./media:/files"], code=1)
    shop.deploy("--accept", "./uploads")
    assert is_quiet(shop.deploy())
    assert "./uploads belongs to the cluster" in shop.stack("status", "shop")


def test_a_renamed_path_is_refused_after_its_service_was_removed(shop: Shop) -> None:
    shop.deploy(web=["./uploads:/files"], other=[])
    shop.container_writes("shop_dir-uploads", {"a.jpg": "a"})
    shop.stack("service", "rm", "shop_web")
    assert "--accept ./uploads" in shop.deploy(web=["./media:/files"], other=[], code=1)
    shop.deploy("--accept", "./uploads")
    assert is_quiet(shop.deploy())


# on a node


def test_check_diff_deploy_and_status_agree_on_the_old_server(shop: Shop) -> None:
    shop.work_on("h1")
    shop.write({"data/rows": "1", "nginx.conf": "n", "app.db": "\0"})
    shop.describe(db=["./data:/data", "./app.db:/a", "./new:/new"], web=["./nginx.conf:/n"])
    file = str(shop.here / "compose.yml")
    taken = "./data may have data that containers have written, so it is taken over in place on h1"
    assert taken in " ".join(shop.stack("check", file).split())
    assert "taken over" not in shop.stack("check", "--offline", file)
    assert taken in shop.stack("diff", "-c", file, "--resolve-image", "never", code=10)
    assert not any(node.volumes for node in shop.cluster.state.nodes)
    assert taken in shop.deploy("--strict")
    shop.container_writes(DATA, {"rows": "2"})
    assert (shop.here / "data/rows").read_text() == "2"
    assert is_quiet(shop.deploy("--dry-run"))
    owners = dict(re.findall(r"(\S+) belongs to the (\w+)", shop.stack("status", "shop")))
    assert owners == {
        "./app.db": "cluster",
        "./data": "cluster",
        "./new": "cluster",
        "./nginx.conf": "project",
    }


@pytest.mark.parametrize("how", ["git", "key"])
def test_the_projects_own_directory_is_not_taken_over(shop: Shop, how: str) -> None:
    shop.work_on("h1")
    shop.write({"conf/a": "a"})
    if how == "git":
        shop.commit("conf")
    mount = keyed("./conf:/conf", host_path=False) if how == "key" else "./conf:/conf"
    assert "belongs to the project" in shop.deploy(web=[mount])
    shop.container_writes("shop_dir-conf", {"a": "written"})
    assert (shop.here / "conf/a").read_text() == "a"


@pytest.mark.parametrize("variable", ["GITHUB_WORKSPACE", "CI_PROJECT_DIR"])
def test_uploads_outlast_a_runner_that_cleans_its_checkout_on_a_node(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    shop.work_on("h1")
    monkeypatch.setenv(variable, str(shop.here))
    shop.write({"data/built": "1"})
    shop.deploy(web=["./data:/data"])
    shop.container_writes(DATA, {"upload": "u"})
    shutil.rmtree(shop.here / "data")
    shop.write({"data/built": "1"})
    shop.deploy()
    assert shop.files(DATA) == {"built": "1", "upload": "u"}


@pytest.mark.parametrize(
    ("checkout", "options"), [("other", ()), ("first", ("--use-directory", "./data"))]
)
def test_a_pipeline_takes_over_a_directory_that_it_names_or_does_not_clean(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, checkout: str, options: tuple[str, ...]
) -> None:
    shop.work_on("h1")
    monkeypatch.setenv("GITHUB_WORKSPACE", str(shop.root / checkout))
    shop.write({"data/rows": "1"})
    shop.deploy(*options, db=["./data:/data"])
    shop.container_writes(DATA, {"rows": "2"})
    assert (shop.here / "data/rows").read_text() == "2"


@pytest.mark.parametrize(
    ("option", "rows"), [("--use-directory", "real"), ("--use-volume", "trial")]
)
def test_two_places_with_data_are_refused_and_each_command_works(
    shop: Shop, option: str, rows: str
) -> None:
    shop.deploy(db=["./data:/data"])
    shop.container_writes(DATA, {"rows": "trial"})
    shop.move("server", machine="h2")
    shop.write({"data/rows": "real"})
    said = shop.deploy(code=2)
    assert "two places have data for ./data" in said
    shop.follow(said, option)
    assert shop.files(DATA) == {"rows": rows}
    assert (shop.here / "data/rows").read_text() == "real"
    again = shop.deploy("--dry-run", "--strict")
    assert ("is not used" in again) == (option == "--use-volume")


def test_a_committed_seed_that_compose_has_changed_is_a_second_place(shop: Shop) -> None:
    shop.write({"data/rows": "seed"})
    shop.commit("data")
    shop.deploy(db=["./data:/data"])
    shop.container_writes(DATA, {"rows": "trial"})
    shop.move("server", machine="h2")
    assert is_quiet(shop.deploy("--dry-run"))
    shop.write({"data/rows": "real"})
    assert "two places have data for ./data" in shop.deploy(code=2)


@pytest.mark.parametrize(
    ("changes", "is_edit"),
    [({"conf": "2"}, True), ({"conf": "\0"}, False), ({"conf": "2", "rows": "real"}, False)],
)
def test_an_uncommitted_edit_on_a_node_arrives_beside_the_data(
    shop: Shop, changes: dict[str, str], *, is_edit: bool
) -> None:
    shop.write({"data/conf": "1", "data/sub/more": "1"})
    shop.commit("data")
    shop.work_on("h2")
    shop.deploy(db=["./data:/data"])
    shop.container_writes(DATA, {"log": "started"})
    shop.write(changes, shop.here / "data")
    assert ("two places have data" in shop.deploy(code=0 if is_edit else 2)) != is_edit
    shop.deploy(code=0 if is_edit else 2)
    assert shop.files(DATA) == {"conf": "2" if is_edit else "1", "sub/more": "1", "log": "started"}


def beside_changed_seed(shop: Shop) -> None:
    """Give the volume data, and go to a node's checkout in which Compose has changed a file."""
    shop.write({"data/seed": "committed", "data/conf": "1", "data/old": "1"})
    shop.commit("data")
    shop.deploy(db=["./data:/data"])
    shop.container_writes(DATA, {"rows": "trial"})
    shop.move("server", machine="h2")
    shop.write({"data/seed": "by Compose"})


def test_a_directory_that_is_not_used_sends_what_is_committed(shop: Shop) -> None:
    beside_changed_seed(shop)
    tasks = shop.task_ids("db")
    assert "warning" not in shop.deploy("--use-volume", "./data")
    assert shop.task_ids("db") == tasks
    shop.write({"data/conf": "2"})
    shop.commit("data/conf")
    assert "warning" not in shop.deploy()
    assert shop.archived("db")["data/seed"] == "committed"
    assert shop.files(DATA) == {"seed": "committed", "conf": "2", "old": "1", "rows": "trial"}


def test_a_deletion_arrives_after_a_directory_was_not_used(shop: Shop) -> None:
    beside_changed_seed(shop)
    shop.deploy("--use-volume", "./data")
    shop.here = shop.root / "first"
    shop.work_on("laptop")
    (shop.here / "data/old").unlink()
    shop.commit("data")
    shop.deploy()
    assert "old" not in shop.files(DATA)


def test_a_file_that_git_filters_is_not_replaced_by_what_the_index_has(shop: Shop) -> None:
    beside_changed_seed(shop)
    shop.write({".gitattributes": "seed filter=lfs"})
    assert "./data/seed will not arrive" in shop.deploy("--use-volume", "./data")
    assert shop.files(DATA)["seed"] == "committed"


def test_an_unused_directory_restarts_nothing_that_an_earlier_client_has_deployed(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    beside_changed_seed(shop)
    with monkeypatch.context() as earlier:
        earlier.setattr(Tracked, "committed", lambda *_: None)
        shop.write({"data/more/file": "1"})
        shop.commit("data/more")
        shop.deploy("--use-volume", "./data")
    tasks = shop.task_ids("db")
    assert shop.archived("db")["data/seed"] == "by Compose"
    shop.deploy()
    assert shop.task_ids("db") == tasks


def test_a_path_of_the_project_is_taken_over_only_if_the_node_has_other_files(shop: Shop) -> None:
    shop.write({"data/seed": "s"})
    shop.deploy(db=["./data:/data"])
    shop.move("server", machine="h2")
    assert is_quiet(shop.deploy("--dry-run"))
    shop.write({"data/rows": "by Compose"})
    assert "taken over in place on h2" in shop.deploy()
    shop.here = shop.root / "first"
    shop.work_on("laptop")
    shop.deploy()
    assert shop.files(DATA) == {"seed": "s", "rows": "by Compose"}


def test_a_directory_that_a_volume_has_left_counts_again_once_it_is_written(shop: Shop) -> None:
    shop.work_on("h1")
    shop.write({"data/rows": "1"})
    shop.deploy(db=["./data:/data"])
    shop.stack("volume", "move", DATA, "h2")
    shop.container_writes(DATA, {"rows": "2"})
    assert is_quiet(shop.deploy("--strict"))
    shop.write({"data/rows": "by Compose"})
    assert "two places have data" in shop.deploy(code=2)


def test_a_project_that_was_moved_on_its_node_keeps_its_data(shop: Shop) -> None:
    shop.work_on("h1")
    shop.write({"data/rows": "1"})
    shop.deploy(db=["./data:/data"])
    shop.stack("rm", "shop")
    shop.here = shop.here.rename(shop.root / "moved")
    shop.deploy()
    shop.container_writes(DATA, {"rows": "2"})
    assert (shop.here / "data/rows").read_text() == "2"


def test_a_node_that_does_not_suit_the_services_gives_a_copy_as_data(shop: Shop) -> None:
    shop.work_on("h3")
    shop.write({"data/rows": "1"})
    workers = {"constraints": ["node.role == worker"]}
    said = shop.deploy("--dry-run", db=with_replicas("./data:/data", placement=workers), code=10)
    assert "constraints keep its services away from h3" in said
    assert "is filled once from here and belongs to the cluster" in said
    shop.deploy()
    assert shop.files(DATA) == {"rows": "1"}
    assert shop.nodes("db") != {"h3"}


def test_the_output_of_config_in_another_directory_does_not_hide_the_volume(shop: Shop) -> None:
    shop.deploy(db=["./data:/data"])
    shop.container_writes(DATA, {"rows": "1"})
    project, shop.here = shop.here, shop.root / "other"
    (project / "data").mkdir()
    shop.deploy(db=[f"{project}/data:/data"], code=1)
    shop.deploy("--accept", "./data")
    shop.here = project
    assert "--use-volume ./data" in shop.deploy(code=2)
    shop.deploy("--use-volume", "./data", "--accept", f"{project}/data")
    assert shop.mounts("db") == {"/data": DATA}


# stacks of 0.4.0


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize(
    ("service", "mount", "expected"),
    [
        ("db", "./d/db:/db", {"/db": "/first/d/db"}),
        ("db", "./d/db:/db:ro", {"/db": "/first/d/db"}),
        ("pg", "./d/db:/rows", {"/rows": "/first/d/db"}),
        ("db", "./d/db/x:/x", {"/x": "/first/d/db/x"}),
        ("db", "./d:/d", {"/d": "shop_dir-d", "/d/db": "/first/d/db"}),
    ],
)
def test_a_laptop_goes_on_with_the_bind_mounts(
    shop: Shop, service: str, mount: str, expected: dict[str, str], *, is_removed: bool
) -> None:
    shop.deploy_as_0_4_0("db", "h3", "./d/db:/db", "./logs:/logs")
    if is_removed:
        shop.stack("rm", "shop")
    shop.move("laptop")
    is_moved = service == "db" and ":/db" not in mount
    accepted = ("--no-protect-data",) if is_moved else ()
    said = shop.deploy(*accepted, **{service: [mount, "./logs:/logs"]})
    assert "./d/db stays " in said
    assert "the files here are not used" in said
    assert shop.mounts(service) == expected | {"/logs": "/first/logs"}
    assert shop.nodes(service) == {"h3"}


def test_bind_mounts_are_matched_once_and_restart_nothing(shop: Shop) -> None:
    shop.deploy_as_0_4_0("db", "h3", "./data:/data")
    before = shop.task_ids("db")
    shop.move("laptop")
    shop.deploy()
    assert shop.task_ids("db") == before
    assert "./data belongs to the host" in shop.stack("status", "shop")
    shop.deploy(db=["./data:/data"], other=["/srv/logs:/logs"])
    shop.deploy(db=["./data:/data"], other=["./logs:/logs"])
    assert shop.mounts("other") == {"/logs": "shop_dir-logs"}


@pytest.mark.parametrize("keys", [{}, {"host_path": False}, {"backups": 1}])
def test_a_laptop_converts_bind_mounts_in_place(shop: Shop, keys: dict[str, Any]) -> None:
    shop.write({"data/rows": "1"})
    shop.deploy_as_0_4_0("db", "h3", "./data:/data")
    shop.move("laptop")
    shutil.rmtree(shop.here / "data")
    if keys:
        shop.deploy(db=[keyed("./data:/data", **keys)])
    else:
        shop.follow(shop.deploy(), "--convert-mounts")
    assert (shop.mounts("db"), shop.nodes("db")) == ({"/data": DATA}, {"h3"})
    shop.container_writes(DATA, {"more": "2"})
    shop.stack("rollback", "shop")
    assert shop.mounts("db") == {"/data": "/first/data"}
    shop.write({"first/data/rows": "3"}, shop.root)
    shop.deploy()
    assert shop.files(DATA) == {"rows": "3", "more": "2"}


def test_a_bind_mount_that_the_table_lacks_keeps_its_data(shop: Shop) -> None:
    shop.deploy(web=["./logs:/logs"])
    shop.deploy_as_0_4_0("db", "h3", "./data:/data")
    shop.move("laptop")
    assert "./data stays " in shop.deploy(db=["./data:/data"])
    assert (shop.mounts("db"), shop.nodes("db")) == ({"/data": "/first/data"}, {"h3"})


def test_adding_ro_to_a_bound_file_lets_it_travel(shop: Shop) -> None:
    shop.write({"nginx.conf": "n"})
    shop.deploy_as_0_4_0("web", "h3", "./nginx.conf:/n")
    shop.move("laptop")
    shop.deploy(web=["./nginx.conf:/n:ro"])
    assert (shop.sent("web"), shop.mounts("web")) == ({"/n": "nginx.conf"}, {})
    assert is_quiet(shop.deploy())


def test_bind_mounts_that_no_label_holds_are_unchanged(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.write({"conf/a": "a", "conf/state/b": "b"})
    with monkeypatch.context() as earlier:
        earlier.setattr(deployable, "stack_with_paths", lambda loaded, *_, **__: translated(loaded))
        web = with_replicas("./conf:/conf:ro", "./up:/up")
        shop.deploy(web=web, db=["./conf/state:/state", ".:/all:ro"])
    assert "warning" not in shop.deploy("--dry-run")


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_data_that_may_belong_to_a_path_is_asked_about(shop: Shop, *, is_forgotten: bool) -> None:
    shop.deploy_as_0_4_0("db", "h3", "./data/db:/db")
    shop.stack("rm", "shop")
    shop.move("laptop")
    said = shop.deploy(db=["./data:/d"], code=2)
    assert "first/data/db on h3, which may belong to ./data" in said
    if is_forgotten:
        shop.stack("volume", "rm", str(shop.root / "first/data/db"))
    else:
        shop.deploy("--no-protect-data", db=[keyed("./data:/d", host_path=False)])
    shop.deploy(db=["./data:/d"])
