"""All options read the same durations, and a lifetime without a unit is refused."""

import pytest

from stack.engine.client import EngineClient
from tests.unit.stack.cli.command_line import DEPLOY, Cli

TOKEN = ("token", "create", "ci", "--stack", "shop")
FORMS = ("36h", "1d12h", "1.5d", "1 day 12 hours")
SECONDS = 129_600


@pytest.mark.parametrize("text", FORMS)
def test_the_lifetimes_of_a_token_are_sent_as_numbers(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, text: str
) -> None:
    monkeypatch.setattr(EngineClient, "now_s", lambda _: 1000)
    assert cli(*TOKEN, "--previews", "--expires", text, "--max-expiry", text) == "stk_ci\n"
    [sent] = [body for body in cli.engine.bodies if body]
    assert sent["Until"] == 1000 + SECONDS
    assert sent["Previews"]["MaxLifetime"] == SECONDS * 10**9


@pytest.mark.parametrize("text", ["0", "0s", "-1d", "10ms", "inf", "nan", "1M", ""])
def test_a_token_needs_a_lifetime_of_a_second(cli: Cli, text: str) -> None:
    cli(*TOKEN, "--expires", text, code=2)
    assert f"invalid --expires {text!r}" in cli.err


@pytest.mark.parametrize("text", FORMS)
def test_the_lifetime_of_certificates_is_sent_as_a_number(cli: Cli, text: str) -> None:
    cli("cluster", "ca", "--rotate", "--detach", "--cert-expiry", text)
    assert cli.engine.cluster["Spec"]["CAConfig"]["NodeCertExpiry"] == SECONDS * 10**9


@pytest.mark.parametrize(
    "command",
    [
        "backup run shop_data --keep",
        "deploy --preview shop-pr-1 --expires",
        "build --preview --expires",
        "token create ci --stack shop --expires",
        "token create ci --stack shop --previews --max-expiry",
        "token rotate ci --expires",
        "team add alice --expires",
        "cluster ca --cert-expiry",
        "cluster logs limit --max-age",
    ],
)
@pytest.mark.parametrize("number", ["7", "1.5"])
def test_a_lifetime_without_a_unit_changes_nothing(cli: Cli, command: str, number: str) -> None:
    cli(*command.split(), number, code=2)
    assert number in cli.err
    assert not cli.engine.requests


@pytest.mark.parametrize("text", [*FORMS, str(SECONDS)])
def test_the_setting_of_a_service_takes_each_form(cli: Cli, text: str) -> None:
    cli("service", "create", "-d", "--name", "web", "--update-delay", text, "i")
    [service] = cli.engine.services.values()
    assert service["Spec"]["UpdateConfig"]["Delay"] == SECONDS * 10**9


@pytest.mark.parametrize("text", ["90", "1m30s", "1.5 minutes"])
def test_timeouts_take_each_form(cli: Cli, text: str) -> None:
    cli(*DEPLOY, "--timeout", text, "--wait-lock", text)
    cli("up", "-d", "--stable", "0", "--wait-timeout", text)


@pytest.mark.parametrize("text", ["inf", "1000w", "-1s", "soon"])
def test_the_time_to_stop_stays_within_its_range(cli: Cli, text: str) -> None:
    cli("stop", "-t", text, code=2)
    assert "'-t'" in cli.err
