"""A deploy token fills each of its limits, while the token of another stack goes on deploying.

`test_token_memory` fills those of concurrent requests and connections.
"""

import asyncio
import base64
import json
import resource
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from cluster.api.tokens import token_time
from cluster.commands.access import token_quota as quota
from cluster.errors import InvalidArgument
from cluster.features.proxy.admission import MAX_DOMAINS
from stack.engine_api.project_files import ARCHIVE_LABEL, TARGETS, Entry, pack
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.api.token_holders import Holder, Json, ci, holder, other
from tests.unit.cluster.rules.shop_project import DEPLOY, Shop, shop

__all__ = ["ci", "other", "shop"]

pytestmark = pytest.mark.with_features
HIDDEN = "outside the stacks of the deploy token"


@pytest.fixture
def capped_memory() -> Iterator[None]:
    """Let the process grow by 256 MiB at most; the server itself caps the time of a request."""
    before = resource.getrlimit(resource.RLIMIT_DATA)
    used = int(Path("/proc/self/statm").read_text().split()[5]) * resource.getpagesize()
    resource.setrlimit(resource.RLIMIT_DATA, (used + (256 << 20), before[1]))
    yield
    resource.setrlimit(resource.RLIMIT_DATA, before)


def extended(text: str = "", **document: Any) -> Json:
    return {"Labels": {EXTENSION_LABEL: json.dumps(document), "text": text}}


def replicas(count: int) -> Json:
    return {"Mode": {"Replicated": {"Replicas": count}}}


def domains(number: int) -> Json:
    return extended(http=[{"name": f"d{number}-{n}.a.test", "port": 80} for n in range(50)])


def paths(number: int) -> Json:
    name = f"d{number}.a.test"
    return extended(http=[{"name": name, "path": f"/{n}", "port": 80} for n in range(100)])


def ports(number: int, count: int, **settings: Any) -> Json:
    numbers = range(10_000 + number * count, 10_000 + (number + 1) * count)
    listed = [{"target": 80, "published": one, **settings} for one in numbers if settings]
    published = [{"TargetPort": 80, "PublishedPort": one} for one in numbers]
    return {**extended(ports=listed), "EndpointSpec": {"Ports": published}}


def volumes(name: str, count: int) -> Json:
    mounts = [{"Type": "volume", "Source": f"{name}-{n}", "Target": f"/{n}"} for n in range(count)]
    return {"Mounts": mounts}


def slots(name: str) -> Json:
    own = {"Type": "volume", "Source": name + "-{{.Task.Slot}}", "Target": "/own"}
    shared = [{"Type": "tmpfs", "Target": f"/{n}"} for n in range(99)]
    return {"Mounts": [own, *shared], **replicas(100)}


TEN = [f"192.0.2.{n}" for n in range(1, 11)]
GUARDED = {"host_ips": ["127.0.0.1"], "allow": TEN, "allow_at": TEN}
FILLS: dict[str, tuple[int, Callable[[str, int], Json]]] = {
    "5000 tasks": (5, lambda _, n: replicas(1000)),
    "1000 volumes": (10, lambda stack, n: volumes(f"{stack}_{n}", 100)),
    "20000 mounts": (2, lambda stack, n: slots(f"{stack}_{n}")),
    "250 domains": (5, lambda _, n: domains(n)),
    "2500 paths": (25, lambda _, n: paths(n)),
    "2000 published ports": (10, lambda _, n: ports(n, 20, host_ips=TEN)),
    "1000 allowed sources": (10, lambda _, n: ports(n, 1, **GUARDED)),
    "600 runs": (10, lambda _, n: extended(schedule=("@every 1s", "* * * * * *")[n % 2])),
    "30 MiB of cron": (2, lambda _, n: extended("a" * 20_000, schedule="@every 1s")),
    "64 MiB": (2, lambda _, n: extended("a" * 100_000) | replicas(20)),  # each task has the labels
}
"""For each quota, how many services of which shape fill it."""


@pytest.mark.usefixtures("capped_memory")
@pytest.mark.parametrize("limit", FILLS)
async def test_a_full_quota_refuses_only_its_token(ci: Holder, other: Holder, limit: str) -> None:
    count, shape = FILLS[limit]
    assert await ci(*(shape("shop", number) for number in range(count))) == ""
    for way in ("try", "deploy"):
        assert f"deploy token shop may have {limit}" in await ci(shape("shop", count), way=way)
    assert await other(shape("blog", count)) == ""


@pytest.mark.usefixtures("capped_memory")
async def test_the_most_objects_leave_room_for_another_token(ci: Holder, other: Holder) -> None:
    config = {"Data": "eA=="}
    assert await ci(Configs=[config] * (quota.MOST_OBJECTS - 3)) == ""  # network, stack, revision
    assert "may have 5000 objects" in await ci(Configs=[config])
    assert await other({}, Configs=[config]) == ""


@pytest.mark.usefixtures("capped_memory")
async def test_a_cluster_with_the_most_domains_takes_further_paths(shop: Shop, ci: Holder) -> None:
    for number in range(MAX_DOMAINS // quota.MOST_DOMAINS):
        last = await holder(shop, f"s{number}")
        assert await last(*(domains(5 * number + n) for n in range(5))) == ""
    for way in ("try", "deploy"):
        assert "the limit is 1000 domains" in await ci(paths(0), way=way)
    assert await last(extended(http=[{"name": "d19-0.a.test", "path": "/a", "port": 80}])) == ""


@pytest.mark.usefixtures("capped_memory")
@pytest.mark.parametrize("way", ["try", "deploy"])
async def test_the_mounts_of_too_many_slots_are_never_worked_out(ci: Holder, way: str) -> None:
    endless = volumes("shop_{{.Task.Slot}}", 1000) | replicas(100_000)
    assert "may have 20000 mounts" in await ci(endless, way=way)


@pytest.mark.parametrize(
    ("text", "is_allowed"),
    [
        ("{{.Service.Name}}-{{ .Task.Slot }}", True),
        ('{{index .Service.Labels "a.b"}}', True),
        ("{{range .Service.Labels}}a{{end}}", False),
        ('{{printf "%9s" .Task.Slot}}', False),
        ("{{.Task.Slot}}" * 5, False),
    ],
)
@pytest.mark.parametrize("member", ["Source", "Target"])
async def test_a_template_in_a_mount_may_only_name_placeholders(
    ci: Holder, member: str, text: str, *, is_allowed: bool
) -> None:
    mount = {"Type": "volume", "Source": "shop_a", "Target": "/a"}
    mount[member] += text
    refusal = await ci({"Mounts": [mount]})
    assert refusal == "" if is_allowed else "may have 0 mounts whose template" in refusal


async def test_project_files_count_as_mounts(ci: Holder, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quota, "MOST_MOUNTS", 2)
    mounts = [{"archive": f"{TARGETS}a", "path": "a", "target": f"/{n}"} for n in range(3)]
    archive = base64.b64encode(pack([Entry("a", "", "file")])).decode()
    secret = {"Data": archive, "Labels": {ARCHIVE_LABEL: '["a"]'}}
    assert await ci(Secrets=[secret]) == ""
    [stored] = ci.shop.state.secrets
    file = {"Name": f"{TARGETS}a", "UID": "0", "GID": "0", "Mode": 0o444}
    container = {"Image": "i", "Secrets": [{"SecretName": stored.spec.name, "File": file}]}
    template = {"TaskTemplate": {"ContainerSpec": container, "Networks": [{"Target": "shop_1"}]}}
    assert "may have 2 mounts" in await ci(extended(container={"project_files": mounts}) | template)
    assert await ci(extended(container={"project_files": mounts[:2]}) | template) == ""


@pytest.mark.slow
async def test_trials_count_against_the_write_rate(ci: Holder, other: Holder) -> None:
    configs = [{"Data": base64.b64encode(bytes(1_000_000)).decode()}] * 7
    for _ in range(10):
        assert await ci(Configs=configs, way="try") == ""
    for way in ("try", "deploy"):
        assert "has changed too much in a short time" in await ci({}, way=way)
    assert await other({}) == ""


async def test_the_tasks_of_a_request_count_against_the_write_rate(ci: Holder) -> None:
    answers = [await ci(extended("a" * 3000) | replicas(5000), way="try") for _ in range(6)]
    assert answers[0] == ""
    assert "has changed too much in a short time" in answers[-1]


async def test_only_a_denied_trial_is_audited(shop: Shop, ci: Holder) -> None:
    before = len(shop.state.audit)
    assert await ci({}, way="try") == ""
    assert "below 0" in await ci(replicas(-1), way="try")
    assert len(shop.state.audit) == before
    refusal = await ci(replicas(6000), way="try")
    assert [one.refusal for one in shop.state.audit if one.refusal] == [refusal]


@pytest.mark.usefixtures("capped_memory")
@pytest.mark.parametrize("way", ["try", "deploy"])
async def test_a_request_that_takes_too_long_is_aborted(
    shop: Shop, ci: Holder, other: Holder, way: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(token_time, "COMPUTATION_S", 0.01)
    networks = [{"Driver": "overlay"}] * 500
    assert "may take 0.01 s of the leader's time" in await ci({}, Networks=networks, way=way)
    assert not shop.state.services
    monkeypatch.setattr(token_time, "COMPUTATION_S", 5)
    assert await other({}) == ""


async def test_a_token_beyond_its_share_of_time_is_told_so_and_others_go_on(
    shop: Shop, ci: Holder, monkeypatch: pytest.MonkeyPatch
) -> None:
    unused = await shop.token(Name="blog", Stacks=["blog"])
    monkeypatch.setattr(token_time, "SHARE", 0.0001)
    monkeypatch.setattr(token_time, "BURST_S", 0.05)
    async with asyncio.TaskGroup() as group:
        requests = [group.create_task(ci(*[{}] * 100, way="try")) for _ in range(10)]
    answers = [one.result() for one in requests]
    assert sum("of the manager's time: try again in" in one for one in answers) >= 5
    for token, status in ((ci.token, 503), (unused, 200), ("", 200)):
        shop.api.token = token
        assert (await shop.api("GET", "/services"))[0] == status


@pytest.mark.parametrize("way", ["try", "deploy"])
async def test_a_conflict_names_only_services_of_the_token(
    shop: Shop, ci: Holder, other: Holder, way: str
) -> None:
    network = {"Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}}
    assert await other(paths(0), ports(0, 1), Networks=[network]) == ""
    stranger = await holder(shop, "wiki", "wiki.test")
    for words, answer in (
        (f"d0.a.test belongs to a service {HIDDEN}", await ci(paths(0), way=way)),
        (f"'10000' is already in use by a service {HIDDEN}", await ci(ports(0, 1), way=way)),
        (f"overlaps a network {HIDDEN}", await ci(Networks=[network], way=way)),
        ("--allow http=d0.a.test", await stranger(paths(0), way=way)),
    ):
        assert words in answer
        assert "blog" not in answer
    assert "in use by service 'blog_" in await other(ports(0, 1), way=way)


@pytest.mark.parametrize("way", ["try", "deploy"])
async def test_an_error_that_does_not_say_whom_it_names_is_not_shown_to_a_token(
    ci: Holder, other: Holder, way: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The conflict of ports loses its data, as if somebody had added a new check without any."""
    monkeypatch.setattr(
        InvalidArgument, "conflict", lambda _kind, lead, rest: InvalidArgument(f"{lead} {rest}")
    )
    assert await other(ports(0, 1)) == ""
    answer = await ci(ports(0, 1), way=way)
    assert answer.endswith(f"the request conflicts with something {HIDDEN}: ask an administrator")
    assert "blog" not in answer
    assert "in use by service 'blog_" in await other(ports(0, 1), way=way)


@pytest.mark.parametrize("way", ["try", "deploy"])
async def test_a_token_learns_that_the_name_it_asks_for_is_taken(
    shop: Shop, ci: Holder, way: str
) -> None:
    status, _ = await shop.api("POST", "/secrets/create", {"Name": "shop_2", "Data": "b25l"})
    assert status == 201
    assert await ci(Secrets=[{"Data": "b25l"}], way=way) == "secret shop_2 already exists"


@pytest.mark.usefixtures("ci")
@pytest.mark.parametrize(("port", "is_open"), [(80, True), (81, False)])
async def test_a_port_with_allowed_sources_and_a_domain_gets_a_warning(
    shop: Shop, port: int, is_open: bool
) -> None:
    guarded = {"target": 80, "published": 8080, "x-allow": ["192.0.2.0/24"]}
    web = {"image": "i", "ports": [guarded], "x-stack": {"http": f"a.test:{port}"}}
    said = await shop(*DEPLOY, file=json.dumps({"services": {"web": web}}))
    assert ("is open to everyone through the reverse proxy" in said + shop.out) == is_open
