"""What the managers refuse, `config --strict`, `check` and `--dry-run` tell at its line.

The commands run against the API of a manager in memory. One test goes through the source of the
managers' refusals: each needs a case here, or the reason why no compose file can cause it.
"""

import ast
import asyncio
import json
import re
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.commands.access.token_quota import MOST_TASKS
from cluster.model.services.service import ServiceSpec
from cluster.model.volumes.volume import NodeVolume
from cluster.runtime import computation
from cluster.store.transaction import Transaction
from stack.check.refusals import refusals
from stack.cli.stacks.anonymous_data import Renewal
from stack.compose.loader import load
from stack.compose.source import Source, SourceFile
from stack.compose.types import Compose, Network, Service, ServiceNetwork
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.translate.stack_spec import stack_spec
from tests.compat.memory_node import MANAGER_ID
from tests.support.growth import grows_too_fast, seconds_of
from tests.unit.cluster.rules.shop_project import DEPLOY, DRY_RUN, Shop, shop, wanted_by
from tests.unit.cluster.rules.slips import FAILING, NOT_LOADED, REFUSED, Slip, deploy, network, web
from tools.support.builders import make_task
from tools.support.random_cases import slow_after

__all__ = ["shop"]

ROOT = Path(__file__).parents[4]
FINE = "services: {web: {image: i}}\n"


def name_of(slip: Slip) -> str:
    return re.sub(r"[^\w.]+", "-", f"{slip.key} {slip.words}")[-70:]


def assert_told(err: str, slip: Slip) -> None:
    """The slip is told at its line and key, and nothing is said of another line."""
    start = f"compose.yaml:{slip.line}: {slip.key}"
    assert re.search(rf"{re.escape(start)}(\.published)?: [^\n]*{re.escape(slip.words)}", err), err
    assert set(re.findall(r"compose\.yaml:(\d+): ", err)) == {str(slip.line)}, err


@pytest.mark.parametrize("slip", [*REFUSED[::20], *FAILING[::20]], ids=name_of)
async def test_a_slip_is_told_at_its_line_by_all_commands(shop: Shop, slip: Slip) -> None:
    assert_told(await shop("config", "--strict", code=2, file=slip.file), slip)
    assert_told(await shop(*DRY_RUN, code=2), slip)
    assert_told(await shop("config"), slip)
    assert "services:" in shop.out


@pytest.mark.parametrize("slip", slow_after(5, [*REFUSED, *FAILING]), ids=name_of)
async def test_each_slip_is_refused_and_told_by_deploy_and_check(shop: Shop, slip: Slip) -> None:
    before = shop.state
    status, answer = await shop.send(slip.file)
    assert status in {400, 409, 501}, answer
    assert_told(await shop(*DEPLOY, code=2), slip)
    await shop("check", "--format", "json", code=1)
    errors = [one for one in json.loads(shop.out)["findings"] if one["severity"] == "error"]
    assert {one["line"] for one in errors} == {slip.line}
    (error,) = [one for one in errors if one["path"] == slip.key and one["rule"] != "specification"]
    assert slip.words in error["message"] or error["rule"] in {"port-taken", "network-driver"}
    assert shop.state is before


@pytest.mark.parametrize(
    "text",
    [
        *NOT_LOADED.values(),
        "init: true\nipc: container:a #!",
        "init: true\nsecurity_opt: [seccomp=a.json] #!",
        "init: true\nports: [{target: 80, published: 80-81, mode: host}] #!",
    ],
)
async def test_a_slip_that_cannot_be_translated_is_told_at_its_line(shop: Shop, text: str) -> None:
    slip = web("", "", text)
    for command in (("config", "--strict"), DRY_RUN):
        err = await shop(*command, code=2, file=slip.file)
        assert re.match(rf"error: compose.yaml:{slip.line}: services.web", err), err
    await shop("check", code=1)
    assert re.search(rf"compose.yaml:{slip.line}: error", shop.out)


@pytest.mark.parametrize(
    "text",
    [
        "cap_add: [bpf, PERFMON, CAP_CHECKPOINT_RESTORE]",
        "security_opt: [writable-cgroups=true, 'label:type:a', apparmor=own]",
        "runtime: runsc\nsysctls: {vm.max_map_count: 1}",
        "ulimits: {memlock: -1, nofile: {soft: 1, hard: -1}}",
        "logging: {driver: loki, options: {loki-url: a}}",
        "mem_limit: 6m\nmemswap_limit: -1",
        "environment: ['F={{\"{{\"}}json .}}']",
        "volumes: [data:/d]\n--\nvolumes: {data: {driver: rclone, driver_opts: {remote: a}}}",
    ],
)
async def test_what_some_engine_can_run_is_deployed(shop: Shop, text: str) -> None:
    assert await shop("config", "--strict", file=web("", "", text).file) == ""
    await shop(*DEPLOY)


# What depends on the cluster

OTHER = """
services: {proxy: {image: i, ports: [8080:80], networks: [inner], secrets: [key]}}
networks: {inner: {enable_ipv6: true, ipam: {config: [{subnet: 10.9.0.0/24}, {subnet: 'fd09::/64'}]}}}
secrets: {key: {file: compose.yaml}}
"""
EXTERNAL = "--\n{0}s:\n  e: #!\n    external: true"

# fmt: off
IN_USE = [
    web("ports[1].published", "already in use by service 'other_proxy'", "ports:\n- 9090:80\n- 8080:80 #!"),
    network("ipam.config", "overlaps 10.9.0.0/24 of network other_inner", "ipam:\n      config: [{subnet: 10.9.0.0/16}] #!"),
    network("ipam.config", "overlaps fd09::/64 of network other_inner", "enable_ipv6: true\n    ipam:\n      config: [{subnet: 'fd09::/48'}] #!"),
]
OF_THE_STATE = [
    *IN_USE,
    deploy("mode", "mode change is not allowed", "mode: global #!"),
    web("networks.default.ipv4_address", "the network's subnet", "networks:\n  default:\n    ipv4_address: 172.30.0.5 #!"),
    web("networks.i", "is the ingress network", "networks:\n  i: #!\n--\nnetworks: {i: {external: true, name: ingress}}"),
    web("ports", "no port of 30000 to 32767 is free", "ports: #!\n- 1-2769"),
    Slip("networks.n", "belongs to no stack or another one", "networks: [n]\n--\nnetworks:\n  n: {name: other_inner} #!"),
    *(Slip(f"{kind}s.e", "declared external and does not exist", f"{kind}s: [e]\n{EXTERNAL.format(kind)}") for kind in ("network", "secret", "config")),
]
OF_A_SCARCE_CLUSTER = [
    web("ports", "no ingress network is present", "ports: [80:80] #!"),
    Slip("networks.n", "every /24 of 10.9.0.0/24 is taken", "networks: [n]\n--\nnetworks:\n  n: #!"),
    web("volumes", "volume shop_data on one has", "volumes: [data:/d] #!\n--\nvolumes: {data: {driver_opts: {type: tmpfs, device: tmpfs}}}"),
]
OF_A_TOKEN = [
    web("privileged", "--allow privileged", "privileged: true #!"),
    web("volumes[1]", "--allow host-binds", "volumes:\n- /data\n- /etc:/host #!"),
    web("ports[0]", "--allow port=22", "ports:\n- 22:22 #!"),
    web("cap_add[0]", "--allow capabilities", "cap_add: [NET_ADMIN] #!"),
    web("pre_start[0].pid", "--allow host-namespaces", "pre_start:\n- command: a\n  pid: host #!"),
    network("name", "its name has to begin with shop_", "name: mine #!"),
    Slip("secrets.other_key", "may not use secret other_key", "secrets: [other_key]\n--\nsecrets:\n  other_key: {external: true} #!"),
    *(slip._replace(words="outside the stacks of the deploy token") for slip in IN_USE),
]
# fmt: on


@pytest.fixture
async def beside_other(shop: Shop) -> Shop:
    await shop(*DEPLOY, "other", file=OTHER)
    await shop(*DEPLOY, file=FINE)
    return shop


async def make_scarce(shop: Shop) -> None:
    """Leave no ingress network and no free subnet, and put a volume on the manager."""
    volume = NodeVolume(name="shop_data", driver="local", labels={NAMESPACE_LABEL: "shop"})

    def change(tx: Transaction) -> None:
        tx.delete(tx.state.network_by_name("ingress"))
        tx.update(replace(tx.state.cluster, address_pools=("10.9.0.0/24",)))
        tx.update(replace(tx.state.node(MANAGER_ID), volumes=(volume,)))

    await shop.node.store().update(change)


@pytest.mark.parametrize("slip", [*OF_THE_STATE, *OF_A_SCARCE_CLUSTER], ids=name_of)
async def test_a_dry_run_names_what_only_the_managers_know(beside_other: Shop, slip: Slip) -> None:
    shop = beside_other
    if slip in OF_A_SCARCE_CLUSTER:
        await make_scarce(shop)
    before = shop.state
    assert_told(await shop(*DRY_RUN, code=1, file=slip.file), slip)
    assert shop.state is before
    assert_told(await shop(*DEPLOY, code=1), slip)
    assert list(shop.state.services) == list(before.services)


@pytest.mark.parametrize("slip", OF_A_TOKEN, ids=name_of)
async def test_a_dry_run_tells_a_token_its_limits_and_nothing_of_others(
    beside_other: Shop, slip: Slip, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop = beside_other
    monkeypatch.setenv("STACK_TOKEN", await shop.token())
    err = await shop(*DRY_RUN, code=1, file=slip.file)
    assert_told(err, slip)
    assert not re.search("other_proxy|other_inner|10.9.0.0/24|fd09::/64", err)
    await shop(*DEPLOY, code=1)


async def test_a_dry_run_knows_which_images_a_token_may_not_run(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    private = "services: {web: {image: vault-app}}\n"
    await shop(*DEPLOY, "vault", file=private)
    monkeypatch.setenv("STACK_TOKEN", await shop.token())
    assert "has not confirmed" in await shop(*DRY_RUN, code=1)
    await shop(*DRY_RUN, "--store-images", code=10)
    by_id = private.replace("vault-app", f"'sha256:{'ab' * 32}'")
    assert "reads as an ID" in await shop(*DRY_RUN, code=1, file=by_id)


async def test_no_data_is_discarded_for_an_image_that_a_token_may_not_run(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    discarded: list[object] = []
    monkeypatch.setattr(Renewal, "discard", lambda _, poller: discarded.append(poller))
    await shop(*DEPLOY, "vault", file="services: {web: {image: vault-app}}\n")
    monkeypatch.setenv("STACK_TOKEN", await shop.token())
    assert "has not confirmed" in await shop(*DEPLOY, "-V", code=1)
    assert not discarded
    await shop(*DEPLOY, "-V", file=FINE)
    assert discarded


async def test_a_dry_run_knows_the_quota_of_a_token(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STACK_TOKEN", await shop.token())
    before = shop.state
    err = await shop(*DRY_RUN, code=1, file=web("", "", f"scale: {MOST_TASKS + 1}").file)
    assert f"deploy token ci may have {MOST_TASKS} tasks" in err
    assert await shop(*DRY_RUN, code=10, file=FINE) == ""
    assert shop.state.services is before.services


async def test_a_trial_does_not_tell_a_token_whether_an_object_of_others_exists(
    beside_other: Shop,
) -> None:
    shop = beside_other
    shop.api.token = await shop.token()
    (spec,) = wanted_by(FINE.replace("web", "api")).services

    async def answer(name: str) -> str:
        template = spec["TaskTemplate"]
        secret = {"SecretName": name, "File": {"Name": "a"}}
        uses = (
            {"Networks": [{"Target": name}]},
            {"ContainerSpec": {"Image": "i", "Secrets": [secret]}},
        )
        bodies = [{"Services": [{"Spec": spec | {"TaskTemplate": template | use}}]} for use in uses]
        bodies += [body | {"Secrets": [{"Name": "shop_empty"}]} for body in bodies]
        answers = [(await shop.api("POST", "/stacks/shop/try", body))[1] for body in bodies]
        assert all(one["Refusals"] for one in answers)
        return json.dumps(answers).replace(name, "NAME")

    assert await answer("other_inner") == await answer("other_key") == await answer("other_none")
    assert (await shop.api("POST", "/stacks/other/try", {}))[0] == 403


async def test_a_trial_compares_with_a_stored_service_only_once(shop: Shop) -> None:
    """Else a short request that repeats a large service would keep the leader busy for minutes."""
    await shop(*DEPLOY, file=FINE)
    (service,), (spec,) = (
        shop.state.services,
        wanted_by(web("", "", "working_dir: a").file).services,
    )
    body = {"Services": [{"ID": service.id, "Spec": spec}] * 2}
    (refusal,) = (await shop.api("POST", "/stacks/shop/try", body))[1]["Refusals"]
    assert (refusal["Name"], "more than once" in refusal["Message"]) == ("shop_web", True)


async def test_a_dry_run_names_all_refusals_also_while_the_stack_is_locked(
    beside_other: Shop,
) -> None:
    shop = beside_other
    await shop.api("POST", "/stacks/shop/lease", {"Holder": "ann", "Seconds": 60})
    file = (
        "services:\n  web: {image: i, deploy: {mode: global}}\n  api: {image: i, ports: [8080:80]}"
    )
    err = await shop(*DRY_RUN, code=1, file=file)
    assert re.findall(r"compose.yaml:(\d)", err) == ["2", "3"]
    assert "ann" not in err


@pytest.mark.parametrize("command", [DEPLOY, DRY_RUN])
async def test_the_managers_are_asked_before_anything_is_built(
    beside_other: Shop, command: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STACK_BUILD_HOST", f"unix://{Path.cwd()}/nothing.sock")
    slip = IN_USE[0]._replace(text=f"build: .\n{IN_USE[0].text}")
    assert_told(await beside_other(*command, "--build", code=1, file=slip.file), slip)


SHARING = (
    "services:\n  web: {image: i, scale: 2, volumes: [up:/up]}\n"
    "volumes: {up: {x-stack: {shared: true}}}"
)


async def test_a_restore_that_hides_errors_is_deployed_with_a_warning(shop: Shop) -> None:
    file = SHARING.replace("shared: true", "backups: 1, dump: a, restore: psql")
    err = await shop(*DEPLOY, "--strict", file=file.replace("scale: 2, ", ""))
    assert "warning: compose.yaml:3: volumes.up.x-stack.restore: psql continues after errors" in err


async def test_a_port_of_a_service_that_is_pruned_is_free(shop: Shop) -> None:
    await shop(*DEPLOY, file="services: {old: {image: i, ports: [80:80]}}")
    file = "services: {new: {image: i, ports: [80:80]}}"
    assert "in use by service 'shop_old'" in await shop(*DRY_RUN, code=1, file=file)
    assert await shop(*DRY_RUN, "--prune", code=10) == ""


@pytest.mark.parametrize("has_token", [False, True])
async def test_a_renamed_writer_needs_prune_also_in_a_plan(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, has_token: bool
) -> None:
    if has_token:
        monkeypatch.setenv("STACK_TOKEN", await shop.token())
    old = "services:\n  db:\n    image: i\n    volumes: [data:/data]\nvolumes: {data: }\n"
    await shop(*DEPLOY, file=old)
    refusal = "service shop_db, which is not in the compose files"
    for command in (DEPLOY, DRY_RUN):
        assert refusal in await shop(*command, code=1, file=old.replace("db", "pg"))
    diff = ("diff", "--resolve-image", "never")
    assert refusal in await shop(*diff, code=10)
    for command in ((*diff, "--prune", "-o", "plan.json"), (*DRY_RUN, "--plan", "plan.json")):
        assert "so shop_db is removed first" in await shop(*command, code=10)
    assert "so shop_db is removed first" in await shop(*DEPLOY, "--plan", "plan.json")
    assert [one.spec.name for one in shop.state.services] == ["shop_pg"]


async def test_a_token_may_rename_a_service_whose_path_has_no_record_yet(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STACK_TOKEN", await shop.token(Allow=["host-binds"]))
    old = "services: {db: {image: i, volumes: [/srv/db:/data]}}"
    await shop(*DEPLOY, file=old)
    task = make_task("t1", next(iter(shop.state.services)), node=MANAGER_ID)
    await shop.node.store().update(lambda tx: tx.create(task))
    await shop(*DRY_RUN, "--prune", code=10, file=old.replace("{db", "{pg"))
    await shop(*DEPLOY, "--prune")
    assert [one.node_id for one in shop.state.cluster.path_homes] == [MANAGER_ID]


async def test_a_subnet_of_the_files_is_not_given_to_another_network(shop: Shop) -> None:
    top = "networks: {a: , b: {ipam: {config: [{subnet: 10.199.0.0/24}]}}}"
    await shop(*DEPLOY, file=web("", "", f"networks: [a, b]\n--\n{top}").file)


async def test_a_read_only_token_keeps_its_dry_run(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STACK_TOKEN", await shop.token(Stacks=[], ReadOnly=True))
    before = shop.state
    assert "have not tried the deployment" in await shop(*DRY_RUN, code=10, file=FINE)
    assert shop.state is before


# Places, and what is stored


async def test_all_slips_are_told_at_once_in_the_files_that_have_them(shop: Shop) -> None:
    files = {
        "base.yaml": "services:\n  app:\n    image: i\n    cap_add:\n    - NET_ADMN\n",
        "db.yaml": "services:\n  db:\n    image: i\n    env_file: db.env\n    mem_limit: 1k\n",
        "db.env": "A=a\nPASSWORD=hush{{.Task.ID}}{{hush\n",
        "compose.override.yaml": "services:\n  web:\n    ports:\n    - 80:81\n\n    working_dir: a\n",
    }
    for name, text in files.items():
        Path(name).write_text(text)
    main = (
        "include: [db.yaml]\nservices:\n  web:\n    extends: {file: base.yaml, service: app}\n"
        "    working_dir: /a\n    ports: [80:80]\n"
    )
    for command in (("config", "--strict"), DRY_RUN, (*DEPLOY, "--build")):
        err = await shop(*command, code=2, file=main)
        assert sorted(re.findall(r"([\w.]+:\d+): (\S+):", err)) == [
            ("base.yaml:5", "services.web.cap_add[0]"),
            ("compose.override.yaml:4", "services.web.ports[1].published"),
            ("compose.override.yaml:6", "services.web.working_dir"),
            ("db.yaml:4", "services.db.environment.PASSWORD"),
            ("db.yaml:5", "services.db.mem_limit"),
        ]
        assert "hush" not in err


async def test_a_single_service_that_cannot_start_is_accepted_with_a_warning(shop: Shop) -> None:
    create = ("service", "create", "--detach", "--resolve-image", "never", "--name", "one")
    assert "no task can start: " in await shop(*create, "--cap-add", "NET_ADMN", "i")
    assert [service.spec.name for service in shop.state.services] == ["one"]
    assert "NET_ADMN" in await shop("service", "update", "--detach", "--replicas", "2", "one")


@pytest.mark.parametrize(
    "slip", slow_after(2, [one for one in FAILING if "--" not in one.text][::3]), ids=name_of
)
async def test_a_service_that_an_earlier_release_has_stored_can_be_changed(
    shop: Shop, slip: Slip
) -> None:
    await shop(*DEPLOY, file=FINE)
    (service,) = shop.state.services
    (request,) = wanted_by(slip.file).services
    stored = replace(service, spec=msgspec.convert(request, ServiceSpec))
    await shop.node.store().update(lambda tx: tx.update(stored))
    await shop("service", "scale", "shop_web=2")
    err = await shop(*DEPLOY, file=slip.file.replace("image: i\n", "image: j\n"))
    assert_told(err, slip)
    assert err.startswith("warning: ")
    assert [one.spec.task_template.container_spec.image for one in shop.state.services] == [
        "j:latest"
    ]
    await shop(*DEPLOY, code=2, file=slip.file.replace("  web:", "  api:"))
    await shop("service", "rm", "shop_web")


async def test_a_deployment_that_changes_nothing_does_not_load_the_rules(shop: Shop) -> None:
    await shop(*DEPLOY, file=FINE)
    code = f"import sys; from stack.cli.main import run; sys.exit(run({[*shop.host, *DEPLOY]}) or 'cluster' in sys.modules)"
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", code)
    assert await process.wait() == 0


async def test_slips_are_told_without_a_server(shop: Shop) -> None:
    shop.host = ("-H", f"unix://{Path.cwd()}/nothing.sock")
    for command in (DEPLOY, DRY_RUN, ("diff",)):
        assert_told(await shop(*command, code=2, file=REFUSED[0].file), REFUSED[0])


@pytest.mark.slow
def test_the_time_grows_evenly_with_the_slips() -> None:
    def seconds(size: int) -> float:
        lines = (f"  s.{n}: {{image: i, ports: ['80:80'], cap_add: [A]}}\n" for n in range(size))
        file = SourceFile("a.yml", f"services:\n{''.join(lines)}".encode())
        loaded = load(Source((file,), "/srv/shop", {}))
        wanted = stack_spec(loaded.compose, loaded.root)
        return seconds_of(lambda: refusals(wanted))

    assert not grows_too_fast(seconds, 200, noticeable_s=0.01)


def test_the_time_to_translate_grows_evenly_with_the_services() -> None:
    def seconds(size: int) -> float:
        joined = (ServiceNetwork(name="default"),)
        services = tuple(
            Service(name=f"s{n}", image="i", networks=joined, links={"first": "s0"})
            for n in range(size)
        )
        compose = Compose(name="a", services=services, networks={"default": Network(key="default")})
        return seconds_of(lambda: stack_spec(compose))

    assert not grows_too_fast(seconds, 500, noticeable_s=0.01)


# Every refusal has a case

SOURCES = (
    "cluster/rules/*.py",
    "cluster/commands/networks.py",
    "cluster/commands/secrets_configs.py",
    "cluster/commands/service_validation.py",
    "cluster/commands/services.py",
    "cluster/commands/deployments/rollbacks.py",
    "cluster/commands/deployments/stacks.py",
    "cluster/allocator/ports.py",
    "cluster/allocator/subnets.py",
    "stack/engine_api/extensions.py",
)

# fmt: off
NOT_FROM_FILES = {
    "the loader refuses it": tuple(NOT_LOADED),
    "of other requests than a deployment": (
        "address_pools:", "remove_network:", "remove_file:", "update_file:", "_new_version:", "restored:",
        "roll_back_service:", "roll_back_stack:", "_auth_for:", "find_revision:", "_restore_service:", "renaming services",
    ),
    "the client never sends such a request": (
        "is already present: remove it first", "malformed {kind} reference", "named_before(number, attachment.target).error",
        "both updates and removes", "its label says stack", "is not base64",
        "write it as in a hosts file", "is not one of {modes}", "NamedResourceSpec", "name must be provided", "only one service mode",
        "'TaskTemplate.ContainerSpec', 'it is required'", "'Name', 'it is required'", "_of_networks: (yield Problem(f'{place}.Target'",
        "describes the same port", "is not of the form {{\"copies\"", "is for a port with allow", "has a zone", "_of_allowed: (yield Problem(f'{place}.host_ips'",
        "the port has no other setting", "stack_problems: (yield (kind, number, Problem(place, text)))",
        "_of_archive:", "project_problems:",  # see test_project_archives.py
    ),
    "of a cluster with the reverse proxy, as in test_hand_over": ("_check_free: raise error.at(member)",),
    "of an unfinished rollback, as in test_data_rollbacks": ("_check_data_is_whole:",),
    "of a rollback, which has no file": ("is from the middle of a rename",),
    "the client has looked the object up before": ("{noun} not found", "{kind} {name} not found"),
}
# fmt: on
"""Words of refusals that no compose file causes, by the reason."""


def refusals_in_source() -> Iterator[tuple[str, int, str]]:
    """Yield file, line and text of each statement that raises an error or yields a problem."""
    for path in sorted(path for pattern in SOURCES for path in ROOT.glob(pattern)):
        for function in ast.walk(ast.parse(path.read_text())):
            if not isinstance(function, ast.FunctionDef):
                continue
            kind = ast.unparse(function.returns) if function.returns else ""
            yields = kind in {"Iterator[Problem]", "Found", "_Found", "Iterator[tuple[str, str]]"}
            for node in ast.walk(function):
                is_passed_on = isinstance(node, ast.Yield) and isinstance(node.value, ast.Name)
                if (isinstance(node, ast.Raise) and node.exc) or (
                    yields and isinstance(node, ast.Yield) and not is_passed_on
                ):
                    yield str(path), node.lineno, f"{function.name}: {ast.unparse(node)}"


@contextmanager
def traced(files: set[str]) -> Iterator[set[tuple[str, int]]]:
    """Collect the lines of some files that this thread and the computations of the API run."""
    lines: set[tuple[str, int]] = set()

    def trace(frame: FrameType, event: str, _: Any) -> Callable[..., Any] | None:
        if frame.f_code.co_filename not in files:
            return None
        lines.add((frame.f_code.co_filename, frame.f_lineno))
        return trace

    former = sys.gettrace()
    sys.settrace(trace)
    threads = ThreadPoolExecutor(initializer=sys.settrace, initargs=(trace,))
    try:
        with threads, pytest.MonkeyPatch.context() as patch:
            patch.setattr(computation, "_threads", threads)
            patch.setattr(computation, "_threads_for_locks", threads)
            yield lines
    finally:
        sys.settrace(former)


async def test_every_refusal_of_the_managers_has_a_case(beside_other: Shop) -> None:
    shop, written = beside_other, list(refusals_in_source())
    with traced({file for file, _, _ in written}) as reached:
        for slip in (*REFUSED, *FAILING):
            refusals(wanted_by(slip.file))
        for slip in OF_THE_STATE:
            await shop(*DRY_RUN, code=1, file=slip.file)
        await make_scarce(shop)
        for slip in OF_A_SCARCE_CLUSTER:
            await shop(*DRY_RUN, code=1, file=slip.file)
    without = [text for file, line, text in written if (file, line) not in reached]
    excused = [words for listed in NOT_FROM_FILES.values() for words in listed]
    lacking = [text for text in without if not any(words in text for words in excused)]
    assert not lacking, "\n".join(lacking)
    assert [words for words in excused if not any(words in text for text in without)] == []


async def test_the_files_name_a_writer_whose_profile_is_not_enabled(shop: Shop) -> None:
    file = """
services:
  saver: {image: i, profiles: [night], volumes: ["data:/d"]}
  importer: {image: j, profiles: [day], volumes: ["data:/d"]}
  cleaner: {image: k, profiles: [weekend], volumes: ["data:/d"]}
volumes: {data: }
"""
    deploy = ("deploy", "--detach", "--resolve-image", "never", "shop", "--profile")
    await shop(*deploy, "night", file=file)
    assert "write" not in await shop(*deploy, "day", "--dry-run", code=10)
    assert "write" not in await shop(*deploy, "day")
    assert "so shop_saver is removed first" in await shop(*deploy, "weekend", "--prune")
