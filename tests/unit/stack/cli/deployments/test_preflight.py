"""`stack deploy` refuses what nodes lack and warns of what works differently, before any change.

The command talks to a real API server, whose cluster is in memory.
"""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.model.ids import NodeId
from cluster.model.messages.node_paths import FEATURE, PathsOrder, PathsReport
from cluster.model.nodes.node import Node
from cluster.model.services.resources import DiscreteResource, GenericResource
from cluster.model.tasks.task_state import TaskState
from stack.check.deploy_warnings import selinux_warnings
from stack.check.refusals import translated
from stack.cli.main import run
from stack.compose.loader import load
from stack.compose.source import Source, SourceFile
from tests.compat.memory_node import MANAGER_ID, MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tests.unit.stack.cli.command_line import DEPLOY, Cli
from tests.unit.stack.engine_server import EngineServer, serving
from tools.support.builders import make_node, make_task

GPU = GenericResource(discrete_resource_spec=DiscreteResource(kind="gpu", value=1))
HAS = {"h1": {"/all", "/one", "/two"}, "h2": {"/all", "/two"}, "h3": {"/all"}}
ON_H3 = "deploy: {placement: {constraints: [node.hostname == h3]}}"
BRIDGE = "com.docker.network.bridge"
SOCKET = "volumes: ['/var/run/docker.sock:/s']"


@dataclass
class Shop:
    node: MemoryNode
    api: HeaderClient
    host: str
    capsys: pytest.CaptureFixture[str]

    async def add(self, name: str, **settings: Any) -> None:
        async def respond(order: PathsOrder) -> PathsReport:
            has = {*HAS.get(name, ()), "/var/run/docker.sock"}
            return PathsReport(
                states=tuple("present" if p in has else "missing" for p in order.paths)
            )

        node: Node = make_node(name, **{"features": [FEATURE], **settings})
        assert self.node.memory is not None
        await self.node.memory.update(lambda tx: tx.create(node))
        self.node.path_lookups[NodeId(name)] = respond

    async def deploy(self, web: str, *options: str, code: int, more: str = "") -> str:
        """Deploy a service with these keys, from line 4 on; returns both streams."""
        keys = "".join(f"    {line}\n" for line in web.splitlines())
        Path("compose.yml").write_text(f"services:\n  web:\n    image: i\n{keys}{more}")
        command = ["-H", self.host, "deploy", "--resolve-image", "never", "--timeout", "1"]
        found = await asyncio.to_thread(run, [*command, *options, "shop"])
        out, err = self.capsys.readouterr()
        assert found == code, err + out
        return err

    @property
    def is_empty(self) -> bool:
        assert self.node.memory is not None
        state = self.node.memory.view()
        return not state.services and len(state.networks) == 1


@pytest.fixture
async def shop(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Shop]:
    monkeypatch.chdir(tmp_path)
    node = MemoryNode()
    with serving(EngineServer(), tmp_path):
        async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as api:
            assert node.memory is not None
            drained = make_node(MANAGER_ID, availability="drain", role="manager")
            manager = node.memory.view().node(MANAGER_ID)
            assert manager is not None
            manager = replace(manager, spec=drained.spec, description=drained.description)
            await node.memory.update(lambda tx: tx.update(manager))
            shop = Shop(node, api, f"unix://{tmp_path}/stackd.sock", capsys)
            for name in HAS:
                await shop.add(name, generic=(GPU,) if name == "h1" else ())
            yield shop


@pytest.mark.parametrize(
    ("web", "code", "said"),
    [
        ("volumes:\n- /all:/a\n- /none:/b", 1, "6: services.web.volumes[1]: /none does not exist on h1, h2, h3"),
        (f"volumes: ['/one:/a']\n{ON_H3}", 1, "4: services.web.volumes[0]: /one does not exist on h3,"),
        ("devices: [/dev/dri]", 1, "4: services.web.devices[0]: /dev/dri does not exist"),
        ("pre_start: [{command: a, volumes: ['/none:/a']}]", 1, "4: services.web.pre_start[0]: /none does"),
        (f"gpus: all\n{ON_H3}", 4, "4: services.web.gpus: no node for this service has gpu=1"),
        ("deploy: {resources: {reservations: {devices: [{capabilities: [gpu], count: 2}]}}}", 4, "4: services.web.deploy.resources.reservations.devices: no node for this service has gpu=2"),
        ("deploy: {resources: {reservations: {generic_resources: [{discrete_resource_spec: {kind: ssd, value: 1}}]}}}", 4, "4: services.web.deploy.resources.reservations.generic_resources: no node"),
    ],
)  # fmt: skip
async def test_what_no_node_has_is_refused_at_its_line_unless_detached(
    shop: Shop, web: str, code: int, said: str
) -> None:
    for options in ((), ("--dry-run",)):
        assert f"error: compose.yml:{said}" in await shop.deploy(web, *options, code=code)
    assert shop.is_empty
    assert f"warning: compose.yml:{said}" in await shop.deploy(web, "-d", "--strict", code=0)


async def test_the_directory_of_a_new_volume_must_exist(shop: Shop) -> None:
    more = "volumes:\n  vol: {driver_opts: {type: none, o: bind, device: /none}}"
    said = await shop.deploy("volumes: ['vol:/a']", code=1, more=more)
    assert "compose.yml:6: volumes.vol.driver_opts.device: /none does not exist" in said


async def test_a_deployment_records_which_nodes_have_the_paths_of_a_service(shop: Shop) -> None:
    assert shop.node.memory is not None
    for web, nodes in (
        ("volumes: ['/all:/a', '/two:/b']", ("h1", "h2")),
        ("volumes: ['/all:/a']", ()),
    ):
        await shop.deploy(web, "-d", "--accept", "/two", code=0)
        (service,) = shop.node.memory.view().services
        assert service.nodes_with_paths == nodes


@pytest.mark.parametrize(("path", "constraint"), [("/one", "== h1"), ("/two", "!= h3")])
async def test_a_path_of_some_nodes_gets_the_constraint_that_ends_the_warning(
    shop: Shop, path: str, constraint: str
) -> None:
    web, constraints = f"volumes: ['{path}:/a']", f"[node.hostname {constraint}]"
    said = await shop.deploy(web, "--dry-run", "--strict", code=10)
    assert f"add deploy.placement.constraints: {constraints}" in said
    web += f"\ndeploy: {{placement: {{constraints: {constraints}}}}}"
    assert not await shop.deploy(web, "--dry-run", code=10)


@pytest.mark.parametrize(
    "web",
    [
        "volumes: ['/all:/a']\ngpus: all",
        "volumes: ['/none:/a']\ngpus: [{count: 9}]\nscale: 0",
        "devices: [/dev/none]\nprivileged: true",
        "container_name: the-web\nports: ['127.0.0.1:80:80']",
    ],
)
async def test_what_works_gets_no_word(shop: Shop, web: str) -> None:
    assert not await shop.deploy(web, "--dry-run", "--strict", code=10)


@pytest.mark.parametrize("node", [{"state": "down"}, {"features": ()}])
async def test_a_node_that_cannot_be_asked_may_have_the_path(shop: Shop, node: Any) -> None:
    await shop.add("h4", **node)
    said = await shop.deploy("volumes: ['/none:/a']", "--dry-run", code=10)
    assert "h4 could not be asked" in said


async def test_a_path_that_is_not_needed_yet_is_only_a_warning(shop: Shop) -> None:
    web, maker = "volumes: ['/all/new:/a']", "  init: {image: i, volumes: ['/all:/a']}"
    assert "/all/new does not" in await shop.deploy(web, "--dry-run", code=10, more=maker)
    scheduled = f"{web}\nx-stack: {{schedule: '@daily'}}"
    assert "/all/new does not" in await shop.deploy(scheduled, "--dry-run", code=10)


async def test_a_service_whose_tasks_stay_is_never_refused(shop: Shop) -> None:
    web = "volumes: ['/none:/a']"
    await shop.deploy(web, "-d", code=0)
    assert not await shop.deploy(web, "--dry-run", code=10, more="  db: {image: i}")
    await shop.deploy(f"{web}\ndeploy: {{labels: {{a: b}}}}", "--dry-run", code=10)
    await shop.deploy(f"{web}\nuser: new", "--dry-run", code=1)


async def test_only_the_node_with_the_data_of_a_service_counts(shop: Shop) -> None:
    more = "volumes: {rows: }"
    await shop.deploy("volumes: ['rows:/rows']", "-d", code=0, more=more)
    assert shop.node.memory is not None
    (service,) = shop.node.memory.view().services
    task = make_task("t1", service, node="h3", state=TaskState.RUNNING)
    await shop.node.memory.update(lambda tx: tx.create(task))
    said = await shop.deploy("volumes: ['rows:/rows', '/one:/a']", code=1, more=more)
    assert "/one does not exist on h3, and no other node may run this service (its data" in said


async def test_a_mount_keeps_its_line_behind_files_that_travel(shop: Shop) -> None:
    Path("a.conf").write_text("a")
    said = await shop.deploy("volumes:\n- ./a.conf:/a:ro\n- /none:/b", code=1)
    assert "compose.yml:6: services.web.volumes[1]: /none does not exist" in said


async def test_a_token_without_host_binds_learns_nothing_of_paths(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    body = {"Name": "ci", "Stacks": ["shop"], "Allow": ["devices"]}
    _, made = await shop.api("POST", "/stackyard/tokens/create", body)
    monkeypatch.setenv("STACK_TOKEN", made["Token"])
    assert not await shop.deploy("devices: [/none]", "--dry-run", code=10)


async def test_settings_for_one_server_get_warnings_that_do_not_fail_strict(shop: Shop) -> None:
    web = "extra_hosts: ['host:host-gateway']\nenvironment: {TRUSTED: 172.16.0.0/12}"
    said = await shop.deploy(web, "-d", "--strict", code=0)
    assert "(host-gateway)" in said
    assert "(trusted-range)" in said
    assert "(host-gateway)" not in await shop.deploy(f"{web}\n{ON_H3}", "-d", code=0)


async def test_a_deployment_warns_of_the_old_mount_of_a_new_postgres(shop: Shop) -> None:
    db = "  db: {image: 'postgres:18', volumes: ['data:/var/lib/postgresql/data']}"
    said = await shop.deploy("user: a", "-d", code=0, more=f"{db}\nvolumes: {{data: }}")
    assert "postgres:18 does not start with a mount at /var/lib/postgresql/data" in said


async def test_a_key_without_effect_gets_one_warning_for_all_its_services(shop: Shop) -> None:
    others = "  other: {image: i, umask: 18}\n  third: {image: i, dns: [name]}"
    umask, dns = (await shop.deploy("umask: 18", "-d", code=0, more=others)).splitlines()
    assert umask.startswith("warning: compose.yml:4: services.web.umask: ")
    assert umask.endswith(" other (line 5)")
    assert "services.third.dns[0]" in dns


async def test_rules_of_check_warn_once_of_changed_services_unless_silenced(shop: Shop) -> None:
    other = f"  other: {{image: i, {SOCKET}}}"
    [line] = (await shop.deploy(SOCKET, "-d", "--strict", code=0, more=other)).splitlines()
    assert line.startswith("warning: compose.yml:4: services.web.volumes[0]: /var/run/docker.sock")
    assert line.endswith("(engine-socket, also for services.other.volumes[0] (line 5))")
    assert not await shop.deploy(SOCKET, "-d", code=0, more=other)
    assert not await shop.deploy(f"{SOCKET}\n{ON_H3}", "-d", code=0, more=other)
    assert not await shop.deploy(SOCKET, "-d", "--ignore", "engine-socket", code=0, more=other)
    assert "unknown rule" in await shop.deploy(SOCKET, "--ignore", "socket", code=2)


@pytest.mark.parametrize(
    ("web", "more", "reported"),
    [
        ("user: a", f"networks: {{default: {{driver_opts: {{{BRIDGE}.name: br0}}}}}}", "no bridge"),
        ("volumes: ['/all:/a:z']", "", "volumes[0]"),
        ("ports: [{target: 80, app_protocol: http}]", "", "app_protocol: not applied"),
        ("pull_policy: daily\npull_refresh_after: 1h", "", "pull_refresh_after: not applied"),
        ("restart: always\ndeploy: {restart_policy: {condition: always}}", "", "treated as 'any'"),
        ("command: []", "", "keeps the image's command"),
        ("healthcheck: {test: a, start_interval: 1s}", "", "start-interval"),
    ],
)
async def test_what_needs_no_action_is_left_to_check(
    shop: Shop, web: str, more: str, reported: str
) -> None:
    assert "warning" not in await shop.deploy(web, "-d", code=0, more=more)
    assert run(["check", "--offline"]) == 0
    assert reported in shop.capsys.readouterr().out


@pytest.mark.parametrize(
    ("web", "more", "said"),
    [
        ("hostname: web\nscale: 2", "", "hostname-service"),
        ("user: a", f"networks: {{default: {{driver_opts: {{{BRIDGE}.enable_icc: 'false'}}}}}}", "reach each other"),
        ("networks: {default: {mac_address: '02:42:ac:11:00:02'}}", "", "has no effect"),
        ("user: $ONE\nenvironment: [A=$TWO, B=$ONE, C=$THREE]", "", "compose.yml:4: variables ONE, TWO, THREE are not set"),
        ("env_file: mac.env", "", "mac.env:1: a carriage return (CR) does not end a line"),
    ],
)  # fmt: skip
async def test_what_needs_an_action_takes_one_line(
    shop: Shop, web: str, more: str, said: str
) -> None:
    Path("mac.env").write_bytes(b"# settings\rA=1\rB=2\r")
    lines = (await shop.deploy(web, "-d", code=0, more=more)).splitlines()
    (warning,) = (line for line in lines if line.startswith("warning"))
    assert said in warning


def test_a_label_for_selinux_gets_a_warning_where_the_engine_uses_it(tmp_path: Path) -> None:
    text = b"services: {web: {image: i, volumes: ['/a:/a:z', '/b:/b:Z']}}"
    wanted = translated(load(Source((SourceFile("c.yml", text),), str(tmp_path), {}), "shop"))
    (warning,) = selinux_warnings(wanted, ["shop_web"], lambda: True)
    assert warning.startswith("c.yml:1: services.web.volumes[0]: SELinux labels are not applied")
    assert not list(selinux_warnings(wanted, [], lambda: True))


async def test_a_refused_deployment_names_nothing_as_created(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, made = await shop.api("POST", "/stackyard/tokens/create", {"Name": "ci", "Stacks": ["shop"]})
    monkeypatch.setenv("STACK_TOKEN", made["Token"])
    Path("compose.yml").write_text("services: {web: {image: i}}\nnetworks: {default: {name: own}}")
    command = ["-H", shop.host, "deploy", "-d", "--resolve-image", "never", "shop"]
    assert await asyncio.to_thread(run, command) == 1
    out, err = shop.capsys.readouterr()
    assert "networks.default" in err
    assert "Creating" not in out + err
    assert shop.is_empty


async def test_the_tasks_of_a_removed_node_keep_its_name(shop: Shop) -> None:
    await shop.deploy("user: a", "-d", code=0)
    memory = shop.node.memory
    assert memory is not None
    (service,) = memory.view().services
    node = make_node("k3x9", state="down")
    node = replace(node, description=replace(node.description, hostname="dead-host"))
    await memory.update(lambda tx: tx.create(node))
    await memory.update(lambda tx: tx.create(make_task("t1", service, node="k3x9")))
    for command in (["node", "rm", "dead-host"], ["ps", "shop", "--format", "{{.Node}}"]):
        shop.capsys.readouterr()
        assert await asyncio.to_thread(run, ["-H", shop.host, *command]) == 0
    assert shop.capsys.readouterr().out == "dead-host\n"


async def test_more_tasks_than_the_nodes_can_run_get_a_warning(shop: Shop) -> None:
    web = "deploy: {replicas: 5, placement: {max_replicas_per_node: 1}}"
    assert "5 tasks do not fit on a cluster of 4" in await shop.deploy(web, "-d", code=0)


async def test_warnings_about_data_come_once_and_before_the_change(shop: Shop) -> None:
    Path("compose.yml").write_text(
        "services: {web: {image: i, volumes: ['data:/data'], deploy: {update_config:"
        " {order: start-first}}}}\nvolumes: {data: }"
    )
    command = ["-H", shop.host, "deploy", "-d", "--resolve-image", "never", "--output", "json"]
    assert await asyncio.to_thread(run, [*command, "shop"]) == 0
    first, *rest = shop.capsys.readouterr().out.splitlines()
    assert "must not use its data (volume shop_data)" in first
    assert '"warning"' not in "".join(rest)


async def test_a_deployment_that_leaves_data_behind_is_refused(shop: Shop) -> None:
    await shop.deploy("volumes: ['/all:/data']", "-d", code=0)
    assert shop.node.memory is not None
    before = list(shop.node.memory.view().services)
    moved = "volumes: ['/two:/data']"
    for option in ("-d", "--dry-run"):
        assert "--accept /all" in await shop.deploy(moved, option, code=1)
    assert list(shop.node.memory.view().services) == before
    await shop.deploy(moved, "-d", "--accept", "/all", code=0)
    await shop.deploy(f"{moved}\nuser: a", "-d", code=0)


async def test_protect_data_lets_other_warnings_pass(shop: Shop) -> None:
    web = "volumes: ['/all:/data']\ndeploy: {update_config: {order: start-first}}"
    assert "is updated stop-first" in await shop.deploy(web, "-d", "--protect-data", code=0)


def test_protect_data_fails_for_a_caller_who_may_not_try(cli: Cli) -> None:
    cli.engine.can_try = False
    Path("docker-compose.yml").write_text("services: {web: {image: web, volumes: [/data]}}")
    cli(*DEPLOY, "--protect-data", code=1)
    assert "the managers cannot check" in cli.err
    assert not cli.engine.services
