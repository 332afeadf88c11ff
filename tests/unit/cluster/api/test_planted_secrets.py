"""Neither a read-only colleague nor a token for previews gets a secret of production."""

import json
from pathlib import Path
from urllib.parse import quote

import pytest

from tests.support.planted_secrets import KINDS, STACK, giveaways, plant, reading_requests
from tests.unit.cluster.rules.shop_project import DEPLOY, DRY_RUN, Shop, shop

__all__ = ["shop"]
pytestmark = pytest.mark.with_features


async def colleague(shop: Shop) -> str:
    return await shop.token(Name="bob", Stacks=[], Allow=["personal"], ReadOnly=True)


async def test_no_route_gives_away_a_planted_secret(shop: Shop) -> None:
    for version in (1, 2):
        plant(Path(), version)
        await shop(*DEPLOY, STACK)
    listings = {kind: (await shop.api("GET", f"/{kind}"))[1] for kind in KINDS}
    pattern = giveaways(listings)
    assert pattern.search(str(listings["services"]))
    for token in (await colleague(shop), await shop.token(Stacks=["*"], Previews={})):
        shop.api.token = token
        statuses = {}
        leaks = {}
        for method, address in reading_requests(listings, 2):
            path = address.partition("?")[0]
            statuses[path], content = await shop.api(method, address)
            if found := pattern.findall(str(content)):
                leaks[path] = found
        assert not leaks
        assert statuses["/services"] == statuses["/secrets"] == 200


@pytest.fixture
async def reader(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> Shop:
    """A colleague's shell in a project, of whose two files the second deployment changed one."""
    file = "services: {web: {image: i, environment: [A=b], volumes: [./a:/a:ro, ./b:/b:ro]}}"
    Path("a").write_text("same")
    for content in ("old", "new"):
        Path("b").write_text(content)
        await shop(*DEPLOY, file=file)
    shop.api.token = await colleague(shop)
    monkeypatch.setenv("STACK_TOKEN", shop.api.token)
    return shop


async def test_commands_that_need_values_say_so(reader: Shop) -> None:
    for command in (("diff",), DRY_RUN, ("import", "-o", "out", "shop")):
        assert "with read-only access" in await reader(*command, code=1)
        assert not reader.out
    assert not Path("out").exists()
    assert "checked as for a new stack" in await reader("check")


async def test_the_history_names_a_changed_file_without_its_digest(reader: Shop) -> None:
    _, [newest, _] = await reader.api("GET", "/stacks/shop/revisions")
    assert newest["ProjectFiles"] == {"a": "1", "b": "2"}
    [name] = newest["Secrets"]
    assert (await reader.api("GET", f"/secrets/{name}"))[1]["Spec"]["Name"] == name


async def test_no_filter_and_no_name_confirms_a_digest(reader: Shop) -> None:
    spec = max((one.spec for one in reader.state.secrets), key=lambda one: len(one.name))
    label = f"com.stackyard.content={spec.labels['com.stackyard.content']}"
    for filters in ({"name": [spec.name[:-4]]}, {"label": [label]}):
        assert await reader.api("GET", f"/secrets?filters={quote(json.dumps(filters))}") == (
            200,
            [],
        )
    assert (await reader.api("GET", f"/secrets/{spec.name}"))[0] == 404
