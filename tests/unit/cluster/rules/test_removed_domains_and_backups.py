"""A deployment names the domains and backups that it removes, and `--protect-data` guards backups."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.commands.removal_warnings import removals_of_deployment
from tests.unit.cluster.rules.shop_project import DEPLOY, DRY_RUN, Shop, shop

__all__ = ["shop"]
pytestmark = pytest.mark.with_features

CAREFUL = (*DEPLOY, "--strict", "--protect-data")
OVERRIDE = """
x-stack: {volumes: {backups: 1}}
services:
  web: {x-stack: {http: "shop.example.com:80"}}
"""
NO_DOMAIN = "domain shop.example.com is removed: service shop_web no longer serves it"
NO_BACKUPS = "volume shop_data gets no more backups"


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
    await shop(*CAREFUL, file=project())
    return override


@pytest.mark.parametrize("stem", ["compose.stackyard", "docker-compose.stackyard"])
@pytest.mark.parametrize("suffix", ["yaml", "yml"])
async def test_a_checkout_without_the_override_is_refused_or_warned(shop, stem, suffix) -> None:
    override = await deploy_with_override(shop, f"{stem}.{suffix}")
    override.unlink()
    before = list(shop.state.services)
    assert NO_BACKUPS in await shop(*CAREFUL, code=1)
    assert list(shop.state.services) == before
    for command, code in ((DRY_RUN, 10), ((*DEPLOY, "--strict"), 0)):
        said = await shop(*command, code=code)
        assert (said.count(NO_DOMAIN), said.count(NO_BACKUPS)) == (1, 1)
    assert "no more" not in await shop(*CAREFUL)


async def test_an_override_that_was_passed_over_before_does_not_fail_strict(shop: Shop) -> None:
    Path("compose.stackyard.yml").write_text(OVERRIDE)
    assert ".yml: not read" in await shop(*CAREFUL, "-c", "compose.yaml", "shop", file=project())
    Path("compose.stackyard.yaml").write_text(OVERRIDE)
    assert "comes first" in await shop(*CAREFUL)


async def test_a_removed_domain_changes_no_exit_code(shop: Shop) -> None:
    override = await deploy_with_override(shop)
    override.unlink()
    assert NO_DOMAIN in await shop(*CAREFUL, file=project(block="backups: 1"))


async def test_what_passes_to_a_renamed_service_is_not_removed(shop: Shop) -> None:
    override = await deploy_with_override(shop)
    override.write_text(OVERRIDE.replace("web:", "site:"))
    said = await shop(*CAREFUL, "--prune", file=project(db="store", web="site"))
    assert "no longer serves" not in said
    assert "no more" not in said


@pytest.mark.parametrize("options", [(), ("--atomic",)])
@pytest.mark.parametrize("image", ["same", "newer"])
async def test_what_pruned_services_had_is_named_and_not_refused(shop, options, image) -> None:
    override = await deploy_with_override(shop)
    override.unlink()
    await shop(*CAREFUL, file="services: {other: {image: same}}")
    said = await shop(
        *CAREFUL, "--prune", *options, file=f"services: {{other: {{image: {image}}}}}"
    )
    assert (said.count(NO_DOMAIN), said.count(NO_BACKUPS)) == (1, 1)


BOTH = "backups: 1, offsite: true"


@pytest.mark.parametrize(
    ("volume", "block", "kind", "missing"),
    [
        ("", "", "backups", "backups: 0, offsite: false"),
        ("offsite: false", "", "backups", "backups: 0"),
        ("", "backups: 1", "off-site backups", "offsite: false"),
        ("", "offsite: true", "backups on nodes", "backups: 0"),
        ("backups: 0", "", "backups", ""),
        ("", "backups: 0", "backups", ""),
        ("backups: 0, offsite: false", BOTH, "backups", ""),
        ("backups: 0", BOTH, "backups on nodes", ""),
        ("", "backups: 1, offsite: false", "off-site backups", ""),
        ("scratch: true", BOTH, "backups", ""),
    ],
)
async def test_only_the_files_own_words_end_backups(shop, volume, block, kind, missing) -> None:
    await shop(*CAREFUL, file=project(block=BOTH))
    said = await shop(*CAREFUL, file=project(volume, block), code=1 if missing else 0)
    assert f"volume shop_data gets no more {kind}" in said
    assert (f"write `{missing}`" in said) == bool(missing)


@pytest.mark.parametrize(
    ("former_file", "file", "is_refused"),
    [
        (project("backups: 1"), project("backups: 0"), False),
        (project(BOTH), project("backups: 0"), False),
        (project(block="backups: 1"), project("backups: 0", "backups: 1"), False),
        (project(block="backups: 1"), project(block="backups: 0, offsite: false"), False),
        (project(block="backups: 1"), project(), True),
    ],
)
async def test_a_client_without_no_backups_is_refused_only_if_it_drops_the_block(
    shop, former_file, file, is_refused
) -> None:
    await shop(*DEPLOY, file=former_file)
    former = list(shop.state.services)
    await shop(*DEPLOY, file=file)
    warnings = removals_of_deployment(former, shop.state, (), declined=None)
    assert NO_BACKUPS in warnings.texts[0]
    assert bool(warnings.about_data) == is_refused


async def test_a_volume_with_only_offsite_backups_keeps_them(shop: Shop) -> None:
    await shop(*CAREFUL, file=project("backups: 0", BOTH))
    assert "write `offsite: false`" in await shop(*CAREFUL, file=project("backups: 0"), code=1)


async def test_a_rollback_and_an_update_of_one_service_name_what_they_remove(shop: Shop) -> None:
    await shop(*CAREFUL, file=project())
    await deploy_with_override(shop)
    said = await shop("rollback", "--detach", "shop")
    assert NO_DOMAIN in said
    assert NO_BACKUPS in said
    await shop(*CAREFUL)
    assert NO_BACKUPS in await shop("service", "update", "-d", "--mount-rm", "/data", "shop_db")


async def test_a_stopped_service_keeps_its_backups_and_domains(shop: Shop) -> None:
    await deploy_with_override(shop)
    assert not await shop("service", "scale", "-d", "shop_db=0", "shop_web=0")


async def test_anonymous_volumes_with_data_are_guarded_too(shop: Shop) -> None:
    async def with_written_volume(file: str):
        await shop(*DEPLOY, file=file)
        web = replace(shop.state.service_by_name("shop_web"), anonymous_targets={1: ("/www",)})
        await shop.node.memory.update(lambda tx: tx.update(web))
        return web

    former = await with_written_volume(project(block="backups: 1"))
    await with_written_volume(project())
    [refusal] = removals_of_deployment([former], shop.state, (), ()).about_data
    assert refusal.startswith("volume shop_web.1-www-")
    assert not removals_of_deployment([former], shop.state, (), ["*"]).about_data


@pytest.mark.parametrize(
    ("block", "key"),
    [
        ("{volumes: [{backups: 1}]}", "backups"),
        ("{volumes: [backups=1]}", "backups"),
        ("{volumes: {data: {backups: 1}}}", "backups"),
        ("{volumes: {data: {x-stack: {offsite: true}}}}", "offsite"),
        ("[{volumes: {backups: 1}}]", "backups"),
        ("{services: {web: {http: shop.example.com}}}", "http"),
    ],
)
async def test_a_block_in_the_wrong_shape_is_named_and_still_deploys(shop, block, key) -> None:
    said = await shop(*CAREFUL, file=f"{project()}x-stack: {block}")
    assert "compose.yaml:7" in said
    assert f"{key} has no effect in this shape" in said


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
    assert "no effect" not in await shop(*CAREFUL, file=f"{project()}x-stack: {own}")
    override.unlink()
    assert NO_BACKUPS in await shop(*CAREFUL, code=1)
