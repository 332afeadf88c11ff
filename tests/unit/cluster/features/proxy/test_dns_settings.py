"""The file of ``stack proxy up --dns``, and what the cluster does with it."""

from pathlib import Path

import pytest

from cluster.features.proxy.dns_zones import dns_settings_for
from cluster.features.proxy.lego import _Output
from stack.engine_api.dns_challenge import LEGO_IMAGE, parse_dns_settings
from tests.unit.cluster.features.proxy.proxied_projects import UP, add_nodes, project
from tests.unit.cluster.rules.shop_project import DEPLOY, shop
from tools.lab.host import ROOT

__all__ = ["shop"]

FILE = "PROVIDER=cloudflare\nZONES=Corp.test., b.test\nTOKEN=hush/hush\n"


def test_the_file_is_read_as_people_save_it():
    settings = parse_dns_settings(f"\ufeff# DNS\r\n{FILE}\nexport A = 'a #b' # c\r\nB=$x#y\n")
    assert settings.variables == {"TOKEN": "hush/hush", "A": "a #b", "B": "$x#y"}
    names = ("corp.test", "*.corp.test", "a.b.test", "acorp.test", "*.test")
    assert [settings.covers(name) for name in names] == [True, True, True, False, False]
    assert "hush" not in repr(settings)


@pytest.mark.parametrize(
    ("text", "error"),
    [(f"{FILE}hush", "line 4"), ("ZONES=a.test", "PROVIDER="), (f"{FILE}ZONES=*.a.test", "ZONES=")],
)
async def test_a_wrong_file_is_refused_without_its_credentials(shop, text, error):
    Path("dns.env").write_text(text)
    said = await shop(*UP, "--dns", "dns.env", code=2)
    assert error in said
    assert "hush" not in said


async def test_an_error_of_lego_hides_the_credentials_wherever_its_output_is_cut():
    said = b"2027/01/03 05:00:00 GET /?key=hush%2Fhush: hush/hush is invalid\nthen hush/hu"
    for cut in range(len(said)):
        output = _Output(parse_dns_settings(FILE))
        await output.add(said[:cut])
        await output.add(said[cut:])
        assert str(output.error("failed", "")) == "failed: GET /?key=$TOKEN: $TOKEN is invalid"


def test_the_manual_lists_the_providers_of_the_pinned_release():
    page = (ROOT / "docs/reference/reverse-proxy.md").read_text()
    assert f"/go-acme/lego/tree/{LEGO_IMAGE.partition(':')[2]}/" in page


async def test_the_option_stays_while_a_wildcard_needs_it(shop):
    Path("dns.env").write_text(FILE)
    await add_nodes(shop, "manager")
    await shop(*UP, "--dns", "dns.env")
    await shop(*DEPLOY, file=project(web="*.corp.test"))
    await shop(*UP)
    assert dns_settings_for(shop.state, "*.corp.test")
    assert "would lose its certificate" in await shop(*UP, "--reset", "dns", code=1)
    assert "--dns FILE" in await shop(*DEPLOY, file=project(web="*.other.test"), code=1)
