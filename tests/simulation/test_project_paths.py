"""What mounted paths become, in any order of deployments: the real ``stack`` and the real leader.

Only the answer to "does ``stack`` run on a node?" is given by the tests.
"""

from __future__ import annotations

import json
import os
import random
import shutil
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from cluster.model.hooks import extensions_of
from cluster.model.ids import SecretId
from cluster.model.task import Task
from cluster.model.task_state import TaskState
from stack.cli import project_paths
from stack.engine import own_node
from stack.engine.client import EngineClient
from stack.engine_api.host_paths import is_within
from stack.engine_api.project_files import unpack
from tests.simulation.data_cluster import DataCluster


class Shop:
    """A stack, and the checkouts from which it is deployed."""

    def __init__(self, cluster: DataCluster, root: Path) -> None:
        self.cluster, self.root = cluster, root
        self.here = root / "first"
        self.machine = ""  # the node on which the command runs
        self.is_earlier_release = False

    def write(self, files: Mapping[str, str]) -> None:
        for name, text in files.items():
            (self.here / name).parent.mkdir(parents=True, exist_ok=True)
            (self.here / name).write_text(text)

    def describe(self, volumes: Any = None, **services: Any) -> None:
        """Write the compose file; a list stands for a service with these mounts."""
        usual: dict[str, Any] = {"image": "i", "network_mode": "none"}
        whole = {
            name: usual | ({"volumes": one} if isinstance(one, list) else one)
            for name, one in services.items()
        }
        self.write({"compose.yml": json.dumps({"services": whole, "volumes": volumes or {}})})

    def move(self, name: str, *, machine: str = "") -> None:
        """Go on in a copy of the project."""
        self.here, self.machine = shutil.copytree(self.here, self.root / name), machine

    def stack(self, *arguments: str, code: int | None = 0) -> str:
        found, printed = self.cluster.type(arguments)
        assert code in {None, found}, printed
        self.cluster.run_for(3)
        assert not self.cluster.errors
        return printed

    def deploy(self, *options: str, code: int | None = 0, **services: Any) -> str:
        if services:
            self.describe(**services)
        usual = ("--resolve-image", "never", "--stable", "0", "--prune", "--timeout", "30s")
        file = str(self.here / "compose.yml")
        return self.stack("deploy", "shop", "-c", file, *usual, *options, code=code)

    def remove(self) -> None:
        self.stack("rm", "shop")

    def tasks(self, service: str) -> list[Task]:
        tasks = (one for one in self.cluster.state.tasks if one.service_name == f"shop_{service}")
        return [one for one in tasks if one.is_wanted and one.status.state is TaskState.RUNNING]

    def nodes(self, *services: str) -> set[str]:
        return {task.node_id[:2] for one in services for task in self.tasks(one)}

    def mounts(self, service: str) -> dict[str, str]:
        """Return the source at each target, with its subpath."""
        container = self.tasks(service)[0].spec.container_spec
        assert container is not None
        return {
            one.target: f"{one.source}/{one.volume_options.subpath}".rstrip("/")
            if one.volume_options
            else one.source.removeprefix(str(self.root))
            for one in container.mounts
        }

    def files(self, service: str) -> dict[str, str]:
        """Return the files in the archives of a service, by their path in the project."""
        container = self.tasks(service)[0].spec.container_spec
        assert container is not None
        secrets = (self.cluster.state.secret(SecretId(one.secret_id)) for one in container.secrets)
        entries = (entry for one in secrets if one for entry in unpack(one.spec.data))
        files = (one for one in entries if one.kind == "file")
        return {f"{one.top}/{one.path}".rstrip("/"): one.content.decode() for one in files}

    def sent(self, service: str) -> dict[str, str]:
        settings = extensions_of(self.tasks(service)[0].spec).container
        return {one.target: one.path for one in settings.project_files}


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    made = Shop(DataCluster({"h1": 0, "h2": 0, "h3": 0}), tmp_path)
    is_upgraded = EngineClient.has_project_files

    def found(_: EngineClient, paths: Iterable[str]) -> own_node.OwnNode | None:
        host = made.cluster.hosts.get(made.machine)
        return host and own_node.OwnNode(host.node_id, host.name, frozenset(paths), frozenset())

    monkeypatch.setattr(project_paths, "own_node", found)
    monkeypatch.setattr(
        EngineClient,
        "has_project_files",
        lambda *a: not made.is_earlier_release and is_upgraded(*a),
    )
    with made.cluster.running():
        yield made


def keyed(mount: str, **keys: Any) -> dict[str, Any]:
    source, target, *options = mount.split(":")
    long = {"type": "bind", "source": source, "target": target, "read_only": bool(options)}
    return long | {"x-stack": keys}


def with_replicas(*mounts: Any, **deploy: Any) -> dict[str, Any]:
    return {"volumes": list(mounts), "deploy": deploy or {"replicas": 3}}


def is_quiet(printed: str) -> bool:
    return "warning" not in printed and "note:" not in printed


# what is only read


def test_an_edit_replaces_exactly_the_tasks_that_mount_it(shop: Shop) -> None:
    shop.write({"a.conf": "a", "b.conf": "b", "conf/x": "x", "conf/.git/HEAD": ""})
    a, b = ["./a.conf:/a:ro", "./conf:/conf:ro"], ["./b.conf:/b:ro,z", "./conf:/conf:ro"]
    assert is_quiet(shop.deploy("--strict", a=a, b=b))
    assert (shop.files("a"), shop.mounts("a")) == ({"a.conf": "a", "conf/x": "x"}, {})
    assert len(shop.cluster.state.secrets) == 3
    before = {name: shop.tasks(name)[0].id for name in "ab"}
    shop.move("clone", machine="h3")
    shop.deploy("--dry-run")
    shop.write({"a.conf": "edited"})
    shop.deploy()
    assert [name for name in "ab" if shop.tasks(name)[0].id != before[name]] == ["a"]
    shop.stack("rollback", "shop")
    assert shop.files("a")["a.conf"] == "a"


def test_a_checkout_without_the_files_does_not_take_them_away(shop: Shop) -> None:
    assert "does not exist, so containers get an empty" in shop.deploy(web=["./certs:/certs:ro"])
    shop.deploy()
    shop.write({"certs/key": "k"})
    shop.deploy()
    shutil.rmtree(shop.here / "certs")
    assert "compose.yml:1: services.web.volumes[0]: ./certs does not exist" in shop.deploy(code=2)
    shop.write({"certs/.gitkeep": ""})
    assert "loses the files" in shop.deploy("--strict", code=2)
    assert shop.files("web") == {"certs/key": "k"}


@pytest.mark.parametrize("machine", ["", "h3"])
@pytest.mark.parametrize("mount", ["./certs/live:/live", "./certs:/certs", "./certs:/certs:ro"])
def test_nor_does_it_with_another_mount_of_them(shop: Shop, machine: str, mount: str) -> None:
    shop.write({"certs/live/key": "k"})
    shop.deploy(web=["./certs/live:/live:ro"])
    shutil.rmtree(shop.here / "certs")
    shop.machine = machine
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
    node = shop.nodes("db")
    shop.move("on-node", machine="h3")
    assert is_quiet(shop.deploy("--dry-run"))
    shop.remove()
    shop.deploy(renamed=["./data:/elsewhere"])
    assert (shop.mounts("renamed"), shop.nodes("renamed")) == (
        {"/elsewhere": "shop_dir-data"},
        node,
    )


def test_a_checkout_that_lacks_a_filled_path_changes_nothing(shop: Shop) -> None:
    shop.write({"app.db": "rows", "conf/a": "a"})
    assert "add :ro, and it follows app to any node" in shop.deploy(
        app=["./app.db:/db", "./conf:/c"]
    )
    shop.write({"conf/a": "edited"})
    shop.deploy()
    shop.move("pipeline")
    (shop.here / "app.db").unlink()
    (shop.here / "conf/a").unlink()
    shop.deploy("--dry-run")
    shop.deploy()
    assert shop.files("app") == {"app.db": "rows", "conf/a": "edited"}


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
    if is_removed:
        shop.remove()
    shop.deploy(db=after)
    assert shop.mounts("db") == expected


def test_the_advice_to_add_ro_works_and_names_what_is_left(shop: Shop) -> None:
    shop.write({"conf/a": "a"})
    shop.deploy(web=with_replicas("./conf:/conf"))
    assert len(shop.nodes("web")) == 1
    said = shop.deploy(web=with_replicas("./conf:/conf:ro"))
    assert "no longer shows what containers have written to the volume shop_dir-conf" in said
    assert len(shop.nodes("web")) == 3
    assert is_quiet(shop.deploy())
    shop.deploy(web=["./conf:/conf"])
    assert shop.mounts("web") == {"/conf": "shop_dir-conf"}
    assert is_quiet(shop.deploy())


def test_a_running_writer_of_a_disabled_profile_keeps_the_path_data(shop: Shop) -> None:
    shop.write({"certs/first": "f"})
    bot = {"volumes": ["./certs:/certs"], "profiles": ["renew"]}
    shop.deploy("--profile", "renew", web=["./certs:/certs:ro"], bot=bot)
    shop.stack("diff", "shop", "-c", str(shop.here / "compose.yml"), "--resolve-image", "never")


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


# what is written, on a node


@pytest.mark.parametrize("machine", ["h1", "h3"])
def test_on_a_node_the_directory_is_used_and_holds_all_its_tasks(shop: Shop, machine: str) -> None:
    shop.machine = machine
    shop.describe(web=with_replicas("./data/up:/up"), db=["./data:/data"], r=["./data:/data:ro"])
    shop.deploy("--dry-run", code=10)
    assert not (shop.here / "data").exists()
    assert f"stays a bind mount on this node, {machine}" in shop.deploy("--strict")
    assert (shop.here / "data/up").is_dir()
    assert shop.nodes("web", "db", "r") == {machine}
    assert is_quiet(shop.deploy("--dry-run"))


def test_held_services_follow_their_path_to_another_node(shop: Shop) -> None:
    shop.machine = "h3"
    shop.deploy(web=with_replicas("./data:/data"))
    shop.stack("node", "update", "--availability", "drain", "h3")
    assert shop.nodes("web") == set()
    shop.stack("volume", "use", str(shop.here / "data"), "h2")
    assert shop.nodes("web") == {"h2"}
    shop.deploy("--dry-run")


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("is_earlier_release", [False, True])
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
def test_a_laptop_goes_on_with_the_data_on_the_node(
    shop: Shop,
    service: str,
    mount: str,
    expected: dict[str, str],
    *,
    is_removed: bool,
    is_earlier_release: bool,
) -> None:
    shop.machine, shop.is_earlier_release = "h3", is_earlier_release
    shop.deploy(db=["./d/db:/db", "./logs:/logs"])
    node, shop.is_earlier_release = shop.nodes("db"), False
    if is_removed:
        shop.remove()
    shop.move("laptop")
    said = shop.deploy(**{service: [mount, "./logs:/logs"]})
    assert "./d/db stays " in said
    assert "the files here are not used" in said
    assert (shop.mounts(service), shop.nodes(service)) == (
        expected | {"/logs": "/first/logs"},
        node,
    )


def test_what_an_earlier_release_has_deployed_is_unchanged(shop: Shop) -> None:
    shop.write({"conf/a": "a", "conf/state/b": "b"})
    shop.is_earlier_release = True
    web = with_replicas("./conf:/conf:ro", "./up:/up")
    said = shop.deploy("--strict", web=web, db=["./conf/state:/state", ".:/all:ro"])
    assert "relative paths stay bind mounts" in said
    shop.is_earlier_release = False
    assert is_quiet(shop.deploy("--dry-run"))


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_data_that_may_belong_to_a_path_is_asked_about(shop: Shop, *, is_forgotten: bool) -> None:
    shop.machine = "h3"
    shop.deploy(db=["./data/db:/db"])
    shop.remove()
    shop.move("laptop")
    assert "first/data/db on h3, which may belong to ./data" in shop.deploy(
        db=["./data:/d"], code=2
    )
    if is_forgotten:
        shop.stack("volume", "rm", str(shop.root / "first/data/db"))
    else:
        shop.deploy(db=[keyed("./data:/d", host_path=False)])
    shop.deploy(db=["./data:/d"])


def test_a_database_is_not_copied_into_a_volume_while_it_runs(shop: Shop) -> None:
    shop.machine = "h3"
    shop.write({"data/PG_VERSION": "16"})
    shop.deploy(db=["./data:/data"])
    said = shop.deploy(db=[keyed("./data:/data", host_path=False)], code=2)
    assert "`stack service scale shop_db=0`" in said
    shop.stack("service", "scale", "shop_db=0")
    shop.deploy("--dry-run", code=10)


def test_leaving_a_bind_mount_is_said_each_time_it_happens(shop: Shop) -> None:
    shop.machine = "h3"
    shop.deploy(db=["./data:/data"])
    assert "add x-stack: {host_path: false}" in shop.deploy(
        db=[keyed("./data:/data", scratch=True)], code=2
    )
    leaving = "no longer shows what containers have written to"
    assert leaving in shop.deploy(db=[keyed("./data:/data", host_path=False)])
    assert shop.mounts("db") == {"/data": "shop_dir-data"}
    assert is_quiet(shop.deploy())
    shop.stack("rollback", "shop")
    assert leaving in shop.deploy()
    assert is_quiet(shop.deploy(db=["./data:/data"]))
    shop.remove()
    assert "first/data on h3 and in the volume shop_dir-data" in shop.deploy(code=2)
    assert leaving in shop.deploy(db=[keyed("./data:/data", host_path=True)])
    assert is_quiet(shop.deploy())


@pytest.mark.parametrize("machine", ["", "h3"])
def test_another_path_at_the_same_target_is_said(shop: Shop, machine: str) -> None:
    shop.machine = machine
    shop.deploy(db=["./db/data:/data"])
    assert "the data stays in" in shop.deploy(db=["./data:/data"])
    assert is_quiet(shop.deploy())


def test_a_node_that_does_not_suit_the_services_gives_a_volume(shop: Shop) -> None:
    elsewhere = with_replicas("rows:/rows", placement={"constraints": ["node.role == worker"]})
    shop.machine = "h3"
    said = shop.deploy(volumes={"rows": {}}, db=elsewhere, app=["rows:/rows:ro", "./a:/a"])
    assert "constraints keep its services away from h3" in said
    said = shop.deploy(volumes={"rows": {}}, db=["rows:/rows", "./logs:/logs"])
    assert "its services need the volume shop_rows on h" in said


def test_what_is_too_large_to_travel_stays_on_the_node_or_is_refused(shop: Shop) -> None:
    shop.write({"music/a": "x" * (9 << 20)})
    assert "./music cannot be sent, as it has more than 8 MiB" in shop.deploy(
        web=["./music:/m:ro"], code=2
    )
    assert not shop.cluster.state.services
    shop.machine = "h2"
    shop.deploy()
    shop.move("laptop")
    shop.deploy("--dry-run")
    assert shop.nodes("web") == {"h2"}


def test_a_deployment_that_comes_in_between_is_noticed(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    def other_first(*_: object) -> None:
        monkeypatch.setattr(project_paths, "own_node", found)
        shop.machine = "h3"
        shop.deploy()

    found = project_paths.own_node
    monkeypatch.setattr(project_paths, "own_node", other_first)
    assert "another deployment has mounted" in shop.deploy(db=["./data:/data"], code=1)
    assert shop.mounts("db") == {"/data": "/first/data"}


# any order

SEEDS = range(int(os.environ.get("PATH_SEEDS", "0"))) or (0, 14, 24, 27, 90, 95, 96, 110)
"""Orders that have gone wrong; ``PATH_SEEDS=200`` tries others."""

PATHS = ("d", "d/db", "d/db/x", "e")


def places(shop: Shop, project: Mapping[str, list[str]]) -> Iterator[tuple[str, str, bool]]:
    """Yield each path that a mount shows, where its files are, and whether they are written."""
    for service, mounts in project.items():
        sources = shop.mounts(service) | dict.fromkeys(shop.sent(service), "sent")
        node = f" on {min(shop.nodes(service))}"
        for source, target, *is_read in (one.removeprefix("./").split(":") for one in mounts):
            for path in (one for one in PATHS if is_within(one, source)):
                inside = target + path.removeprefix(source)
                deepest = max((one for one in sources if is_within(inside, one)), key=len)
                place = sources[deepest] + inside.removeprefix(deepest) + node
                yield path, "sent" if sources[deepest] == "sent" else place, not is_read


@pytest.mark.parametrize("seed", SEEDS)
def test_no_order_of_deployments_hides_data_in_silence(shop: Shop, seed: int) -> None:
    rng = random.Random(seed)
    shop.write({f"{path}/file": "f" for path in PATHS if rng.random() < 0.3})
    data: dict[str, str] = {}
    steps = ""
    for number in range(8):
        if rng.random() < 0.5:
            shop.here.mkdir(exist_ok=True)
            shop.move(f"checkout{number}", machine=rng.choice(("", "h1", "h3")))
        if data and rng.random() < 0.3:
            shop.stack("rm", "shop")
            steps += "stack rm\n"
        project = {
            name: [
                f"./{path}:/{rng.choice('mn')}{index}{rng.choice(('', '', ':ro'))}"
                for index, path in enumerate(rng.sample(PATHS, rng.randint(1, 2)))
            ]
            for name in rng.sample(("app", "db", "pg"), rng.randint(1, 2))
        }
        said = shop.deploy(code=None, **project)
        steps += f"{shop.here.name} on {shop.machine}: {project}\n{said}"
        if "no suitable node" in said.partition("error: ")[2]:
            return  # its data is on two nodes, which it says
        if "error: " in said:
            assert "compose.yml:1: " in said.partition("error: ")[2], steps
            continue
        assert all(map(shop.tasks, project)), steps
        seen: dict[str, str] = {}
        for path, place, is_written in places(shop, project):
            assert seen.setdefault(path, place) == place, steps
            assert place != "sent" or not is_written, steps
            assert data.get(path, place) == place or "no longer shows" in said, steps
            if is_written:
                data[path] = place
            elif data.get(path) != place:
                data.pop(path, None)
        assert "no changes" in shop.deploy("--dry-run", code=None), steps
