"""No change ends backups, a failover, the last domain or a password, unless the user says so."""

import shlex
from copy import deepcopy
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.locality.homes import set_home
from cluster.model.volumes.volume import AnonymousVolume, VolumeBackup, VolumeHome
from stack.engine_api.backup_policy import BACKUPS_LABEL, DEFAULTS_LABEL
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.rules.shop_project import DEPLOY, DRY_RUN, Shop, accepts_in, shop
from tools.support.builders import make_node

__all__ = ["shop"]
pytestmark = pytest.mark.with_features

OVERRIDE = """
x-stack: {volumes: {backups: 1}}
services:
  web: {x-stack: {http: "shop.example.com:80"}}
"""
BOTH_LOST = ["shop_data", "shop.example.com"]
NO_DOMAIN = "domain shop.example.com is removed"


def project(volume: str = "", block: str = "", db: str = "db", web: str = "web") -> str:
    text = f"""
services:
  {web}: {{image: web}}
  {db}: {{image: db, volumes: ["data:/data"]}}
volumes:
  data: {{x-stack: {{{volume}}}}}
"""
    return f"{text}x-stack: {{volumes: {{{block}}}}}" if block else text


async def deploy_with_override(shop: Shop, name: str = "compose.stackyard.yaml") -> Path:
    override = Path(name)
    override.write_text(OVERRIDE)
    await shop(*DEPLOY, file=project())
    return override


@pytest.mark.parametrize("stem", ["compose.stackyard", "docker-compose.stackyard"])
@pytest.mark.parametrize("suffix", ["yaml", "yml"])
async def test_a_checkout_without_the_override_is_refused(shop, stem, suffix) -> None:
    override = await deploy_with_override(shop, f"{stem}.{suffix}")
    override.unlink()
    assert await shop.refused(*DEPLOY) == BOTH_LOST


async def test_the_printed_command_is_the_way_past(shop: Shop) -> None:
    await deploy_with_override(shop)
    said = await shop(*DEPLOY, "-c", "compose.yaml", "--", "shop", code=1)
    program, _, _, *arguments = shlex.split(said.splitlines()[-1])
    assert program == "stack"
    assert "shop_data" in await shop(*arguments)
    assert DEFAULTS_LABEL not in shop.state.service_by_name("shop_db").spec.labels


@pytest.mark.parametrize(
    ("command", "left"),
    [
        ((*DEPLOY, "--accept", "shop_data"), ["shop.example.com"]),
        ((*DEPLOY, "--accept", "data"), ["shop.example.com"]),
        ((*DEPLOY, "--accept", "other"), BOTH_LOST),
        ((*DEPLOY, "--no-protect-data"), ["shop.example.com"]),
        ((*DEPLOY, "--protect-data"), BOTH_LOST),
        (("up", "-d", "--resolve-image", "never", "--yes"), BOTH_LOST),
        (DRY_RUN, BOTH_LOST),
    ],
)
async def test_consent_covers_only_what_it_names(shop: Shop, command, left) -> None:
    (await deploy_with_override(shop)).unlink()
    assert await shop.refused(*command) == [*accepts_in(" ".join(command)), *left]


async def test_diff_shows_what_a_deployment_would_need(shop: Shop) -> None:
    (await deploy_with_override(shop)).unlink()
    diff = ("diff", "--resolve-image", "never")
    assert accepts_in(await shop(*diff, code=10)) == BOTH_LOST
    assert accepts_in(await shop(*diff, "--accept", "data", code=10)) == ["shop.example.com"]


async def test_a_deploy_token_is_bound_and_may_accept(shop: Shop, monkeypatch) -> None:
    await shop(*DEPLOY, file=project(block="backups: 1"))
    monkeypatch.setenv("STACK_TOKEN", await shop.token())
    assert await shop.refused(*DEPLOY, file=project()) == ["shop_data"]
    await shop(*DEPLOY, "--accept", "shop_data")


async def test_an_override_that_was_passed_over_before_does_not_fail_strict(shop: Shop) -> None:
    strict = (*DEPLOY, "--strict")
    Path("compose.stackyard.yml").write_text(OVERRIDE)
    assert ".yml: not read" in await shop(*strict, "-c", "compose.yaml", "shop", file=project())
    Path("compose.stackyard.yaml").write_text(OVERRIDE)
    assert "comes first" in await shop(*strict)


@pytest.mark.parametrize("domains", ["new.example.com:80", "[www.example.com:80]"])
async def test_a_stack_that_keeps_a_domain_may_drop_another(shop: Shop, domains: str) -> None:
    override = await deploy_with_override(shop)
    override.write_text(OVERRIDE.replace('"shop.example.com:80"', domains))
    assert NO_DOMAIN in await shop(*DEPLOY)


async def test_what_passes_to_a_renamed_service_is_not_removed(shop: Shop) -> None:
    override = await deploy_with_override(shop)
    override.write_text(OVERRIDE.replace("web:", "site:"))
    said = await shop(*DEPLOY, "--prune", file=project(db="store", web="site"))
    assert NO_DOMAIN not in said


@pytest.mark.parametrize("options", [(), ("--atomic",)])
@pytest.mark.parametrize("image", ["same", "newer"])
async def test_pruning_needs_no_consent(shop, options, image) -> None:
    override = await deploy_with_override(shop)
    override.unlink()
    await shop(*DEPLOY, file="services: {other: {image: same}}")
    said = await shop(*DEPLOY, "--prune", *options, file=f"services: {{other: {{image: {image}}}}}")
    assert said.count(NO_DOMAIN) == 1


BOTH = "backups: 1, offsite: true"
FAILOVER = "backups: 1, failover_after: 1m"


@pytest.mark.parametrize(
    ("former", "volume", "block", "missing"),
    [
        (BOTH, "", "", "backups: 0, offsite: false"),
        (BOTH, "offsite: false", "", "backups: 0"),
        (BOTH, "", "backups: 1", "offsite: false"),
        (BOTH, "", "offsite: true", "backups: 0"),
        (BOTH, "backups: 0", "", ""),
        (BOTH, "", "backups: 0", ""),
        (BOTH, "backups: 0, offsite: false", BOTH, ""),
        (BOTH, "backups: 0", BOTH, ""),
        (BOTH, "", "backups: 1, offsite: false", ""),
        (BOTH, "scratch: true", BOTH, ""),
        (FAILOVER, "", "backups: 1", "failover_after: never"),
        (FAILOVER, "", "backups: 1, failover_after: never", ""),
        (FAILOVER, "failover_after: never", FAILOVER, ""),
        (FAILOVER, "backups: 0", FAILOVER, ""),
        (FAILOVER, "", "backups: 2, failover_after: 5m", ""),
    ],
)
async def test_only_the_files_own_words_end_backups(shop, former, volume, block, missing) -> None:
    await shop(*DEPLOY, file=project(block=former))
    said = await shop(*DEPLOY, file=project(volume, block), code=1 if missing else 0)
    assert (f"`{missing}`" in said) == bool(missing)


@pytest.mark.parametrize(
    ("volume", "block", "lost"),
    [
        ("", "backups: 1, every: 5m, before_deploy: true", ""),
        ("", BOTH, ""),
        ("", "backups: 2", "backups on several nodes"),
        ("", "backups: 1, every: 1m", "frequent backups"),
        ("backups: 1, dump: a, restore: b", "", "dumps"),
        ("", FAILOVER, "failover"),
    ],
)
async def test_the_default_takes_over_from_keys_that_ask_for_no_more(shop, volume, block, lost):
    await shop.node.store().update(
        lambda tx: tx.update(replace(tx.state.cluster, reached_release="0.8.0"))
    )
    await shop(*DEPLOY, file=project(volume, block))
    said = await shop(*DEPLOY, file=project(), code=1 if lost else 0)
    assert (f"loses its {lost}" in said) == bool(lost)
    if lost:
        keys = said.partition("or write `")[2].partition("`")[0]
        await shop(*DEPLOY, file=project(keys))


@pytest.mark.parametrize(
    ("volume", "is_refused"),
    [
        ("offsite: true", True),
        ("offsite: true, backups: 1", False),
        ("offsite: true, backups: 0", False),
        ("offsite: false", False),
        ("backups: 0", False),
    ],
)
async def test_asking_for_offsite_backups_does_not_end_the_default_unawares(
    shop: Shop, volume: str, is_refused: bool
) -> None:
    def back_up(tx) -> None:
        [node] = tx.state.nodes
        home = VolumeHome(node_id=node.id, node_name="a", has_default_backups=True)
        set_home(tx, "shop_data", home)
        tx.create(replace(make_node("b"), backups=(VolumeBackup(volume="shop_data", id="1"),)))

    await shop(*DEPLOY, file=project())
    await shop.node.store().update(back_up)
    said = await shop(*DEPLOY, file=project(volume), code=int(is_refused))
    assert ("loses its default backups on another node" in said) == is_refused


async def test_a_volume_with_only_offsite_backups_keeps_them(shop: Shop) -> None:
    await shop(*DEPLOY, file=project("backups: 0", BOTH))
    assert await shop.refused(*DEPLOY, file=project("backups: 0")) == ["shop_data"]


async def send_as_docker(shop: Shop, name: str, policy: str = "", query: str = ""):
    """Update a service as Docker's client does, which ignores `x-stack`."""
    _, service = await shop.api("GET", f"/services/{name}")
    spec = deepcopy(service["Spec"])
    for label in (EXTENSION_LABEL, DEFAULTS_LABEL):
        spec["Labels"].pop(label, None)
    for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ()):
        del mount["VolumeOptions"]["Labels"][BACKUPS_LABEL]
        if policy:
            mount["VolumeOptions"]["Labels"][BACKUPS_LABEL] = policy
    version = service["Version"]["Index"]
    return await shop.api("POST", f"/services/{name}/update?version={version}{query}", spec)


@pytest.mark.parametrize(
    ("service", "name"), [("shop_db", "shop_data"), ("shop_web", "shop.example.com")]
)
async def test_other_clients_are_bound_and_told_the_way(shop: Shop, service, name) -> None:
    await deploy_with_override(shop)
    before = list(shop.state.services)
    status, said = await send_as_docker(shop, service)
    assert (status, [loss["Name"] for loss in said["Losses"]]) == (400, [name])
    assert f"--accept {name}" in said["message"]
    assert list(shop.state.services) == before
    assert (await send_as_docker(shop, service, query=f"&accept={name}"))[0] == 200


async def test_other_clients_end_backups_by_the_label(shop: Shop) -> None:
    await deploy_with_override(shop)
    assert (await send_as_docker(shop, "shop_db", '{"copies":0}'))[0] == 200


async def test_a_rollback_may_end_backups_and_domains(shop: Shop) -> None:
    await shop(*DEPLOY, file=project())
    await deploy_with_override(shop)
    said = await shop("rollback", "--detach", "shop")
    assert all(name in said for name in BOTH_LOST)


async def test_a_stopped_service_keeps_its_backups_and_domains(shop: Shop) -> None:
    await deploy_with_override(shop)
    assert not await shop("service", "scale", "-d", "shop_db=0", "shop_web=0")


async def test_anonymous_volumes_with_data_are_guarded_too(shop: Shop) -> None:
    await shop(*DEPLOY, file=project("backups: 1", "backups: 1"))
    written = AnonymousVolume(stack="shop", service="shop_web", slot=1, target="/www")

    def record(tx) -> None:
        tx.update(replace(tx.state.cluster, anonymous_volumes={"www": written}))
        tx.update(replace(tx.state.service_by_name("shop_web"), anonymous_targets={1: ("/www",)}))

    await shop.node.memory.update(record)
    [name] = await shop.refused(*DEPLOY, file=project("backups: 1"))
    assert name.startswith("shop_web.1-www-")
    await shop(*DEPLOY, file=project("backups: 1", "backups: 0"))


PRIVATE = """
services:
  web:
    image: web
    secrets: [users]
    x-stack: {http: {name: "shop.example.com:80", password: users}}
  api: {image: api, x-stack: {http: "shop.example.com:80/api"}}
secrets: {users: {file: users.txt}}
"""
PUBLIC = PRIVATE.replace(", password: users", "")
ONLY_API = """services: {api: {image: api, x-stack: {http: "shop.example.com:80/api"}}}"""


@pytest.fixture
async def private(shop: Shop) -> Shop:
    """A site whose second revision has added a password."""
    Path("users.txt").write_text("ann:a long password\n")
    await shop(*DEPLOY, file=PUBLIC)
    await shop(*DEPLOY, file=PRIVATE)
    return shop


@pytest.mark.parametrize(
    ("command", "file"),
    [
        (DEPLOY, PUBLIC),
        ((*DEPLOY, "--no-protect-data"), PUBLIC),
        ((*DEPLOY, "--prune"), ONLY_API),
        ((*DEPLOY, "--prune", "--atomic"), ONLY_API),
        (("rollback", "--detach", "shop"), ""),
        (("service", "rollback", "--detach", "shop_web"), ""),
        (("service", "rm", "shop_web"), ""),
        (("down", "web"), ""),
    ],
)
async def test_no_command_takes_a_password_unasked(private: Shop, command, file) -> None:
    assert await private.refused(*command, file=file) == ["shop.example.com"]
    await private(*command, "--accept", "shop.example.com")


async def test_a_removed_stack_returns_with_its_password(private: Shop) -> None:
    await private("rm", "shop")
    assert await private.refused(*DEPLOY, file=PUBLIC) == ["shop.example.com"]


async def test_a_preview_needs_consent_only_to_open_something(shop: Shop) -> None:
    preview = (*DEPLOY, "--preview", "pr", "--accept", "users.txt")
    Path("users.txt").write_text("ann:a long password\n")
    await shop(*preview, file=PRIVATE)
    assert await shop.refused(*preview, file=PUBLIC) == ["users.txt", "pr.shop.example.com"]
    await shop(*preview, file="services: {web: {image: web}, api: {image: api}}")


async def test_a_refusal_repeats_no_command_with_a_secret(shop: Shop) -> None:
    await deploy_with_override(shop)
    update = ("service", "update", "-d", "--env-add", "KEY=hunter2", "shop_web")
    said = await shop(*update, "--label-rm", EXTENSION_LABEL, code=1)
    assert accepts_in(said) == ["shop.example.com"]
    assert "hunter2" not in said


@pytest.mark.parametrize(
    "own",
    [
        "my shop",
        "[a, b]",
        "{volumes: [backups, 'backups:/data']}",
        "{volumes: {backups: {size: 1}}}",
    ],
)
async def test_the_override_applies_over_a_users_own_x_stack(shop: Shop, own: str) -> None:
    override = Path("compose.stackyard.yaml")
    override.write_text(OVERRIDE)
    assert "no effect" not in await shop(*DEPLOY, file=f"{project()}x-stack: {own}")
    override.unlink()
    assert await shop.refused(*DEPLOY) == BOTH_LOST
