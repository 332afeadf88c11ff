"""`stack proxy up` keeps its earlier options unless it is told otherwise."""

from pathlib import Path

import pytest

from cluster.features.proxy import storage
from cluster.model.services.service import Service
from cluster.store.proxy import mounted_secrets
from stack.engine_api.proxy import SERVICE
from stack.features.proxy.rules import IMAGE, LETS_ENCRYPT, allows_pauses
from tests.unit.cluster.features.proxy.proxied_projects import UP, add_nodes, own_certificate
from tests.unit.cluster.rules.shop_project import Shop, shop

__all__ = ["shop"]

OPTIONS = {
    "image": ("--image", "mine/caddy:3.0.0"),
    "ca": ("--ca", "https://ca.test/dir"),
    "ca-root": ("--ca-root", "root.pem"),
    "ca-account": ("--ca-account", "account.pem"),
    "email": ("--email", "a$b@a.test"),
    "certificate": ("--certificate", "a.pem", "--certificate", "b.pem"),
    "behind": ("--behind", "10.0.0.0/24", "--behind", "10.1.0.1"),
    "header": ("--header", "a.b", "--header", "api_*"),
    "constraint": ("--constraint", "node.role!=worker"),
}


def proxy(shop: Shop) -> Service:
    return shop.state.service_by_name(SERVICE)


def settings(shop: Shop) -> object:
    """Return all that the options decide, whatever versions the secrets and the config have."""
    spec = proxy(shop).spec
    container = spec.task_template.container
    config = shop.state.configs.get(container.configs[0].config_id).spec.data
    return container.image, spec.task_template.placement, config, mounted_secrets(shop.state, spec)


async def up_with(shop: Shop, names: object, *more: str) -> str:
    return await shop(*UP, *(word for name in names for word in OPTIONS[name]), *more)


@pytest.fixture
async def started(shop: Shop) -> Shop:
    for name in ("root", "a", "b"):
        own_certificate(f"{name}.pem", f"{name}.test")
    Path("account.pem").write_text("id:c2VjcmV0\n")
    await add_nodes(shop, "manager")
    await up_with(shop, OPTIONS)
    return shop


async def test_without_options_nothing_changes_and_no_file_is_needed(started: Shop) -> None:
    before = proxy(started)
    for path in Path().glob("*.pem"):
        path.unlink()
    for _ in range(2):
        said = await started(*UP)
        assert all(f"--{name}" in said for name in OPTIONS)
        assert proxy(started).spec == before.spec


@pytest.mark.slow
@pytest.mark.parametrize("name", OPTIONS)
async def test_a_reset_unsets_one_option(started: Shop, name: str) -> None:
    before = settings(started)
    await started(*UP, "--reset", name)
    after = settings(started)
    assert after != before
    dropped = {"ca", "ca-root", "ca-account"} if name == "ca" else {name}
    await up_with(started, [one for one in OPTIONS if one not in dropped], "--reset", "all")
    assert settings(started) == after
    await up_with(started, dropped)
    assert settings(started) == before


async def test_a_repeatable_option_names_the_values_that_it_drops(started: Shop) -> None:
    assert "warning: the proxy" not in await up_with(started, ["certificate", "behind", "header"])
    said = await started(*UP, "--certificate", "a.pem", "--behind", "10.0.0.0/24")
    assert "had 2 of your certificates, and now has only 1" in said
    assert "no longer has --behind 10.1.0.1/32:" in said
    assert "no longer has --header" not in said


async def test_the_root_certificate_stays_only_with_its_authority(started: Shop) -> None:
    await up_with(started, ["ca"])
    assert storage.authority_of(started.state).roots
    await started(*UP, "--ca", LETS_ENCRYPT)
    assert not storage.authority_of(started.state).roots
    assert not storage.authority_of(started.state).credentials


@pytest.mark.parametrize(
    "text", ["c2VjcmV0", "id:c2VjcmV0!", "id:c2VjcmV0a", "id:c2VjcmV0\nb:c2Vj"]
)
async def test_invalid_credentials_are_refused_and_not_shown(shop: Shop, text: str) -> None:
    Path("account").write_text(text)
    said = await shop(*UP, "--ca-account", "account", code=2)
    assert "write one line KEY_ID:HMAC_KEY" in said
    assert "c2VjcmV0" not in said


async def test_the_default_image_of_an_earlier_release_is_not_kept(started: Shop) -> None:
    assert "silent for a minute" in await started(*UP, "--image", "caddy:2.11")
    assert "silent" not in await started(*UP)
    assert proxy(started).spec.task_template.container.image == IMAGE


@pytest.mark.parametrize(
    ("image", "is_told"),
    [
        (IMAGE, True),
        ("registry.test:5000/caddy:2.12.0-alpine@sha256:1", True),
        ("caddy:2.9.10", False),
        ("mine/caddy", False),
    ],
)
def test_only_a_release_that_has_the_setting_is_told_to_allow_pauses(
    image: str, is_told: bool
) -> None:
    assert allows_pauses(image) is is_told
