from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from cluster.daemon.settings.options import command_arguments, config_of, parse_settings
from cluster.daemon.stackd_command import stackd


def test_only_given_options_are_kept_with_absolute_paths(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir("/usr")
    monkeypatch.setenv("STACKD_LOG_LEVEL", "debug")
    arguments = ["--tlscacert", "ca.pem", "--host=tcp://10.0.0.1", "--host", "tcp://10.1.0.1"]
    settings = parse_settings([*arguments, "--accept-tokens"])
    assert settings == {
        "--tlscacert": ("/usr/ca.pem",),
        "--host": ("tcp://10.0.0.1", "tcp://10.1.0.1"),
        "--accept-tokens": (),
        "--log-level": ("debug",),
    }
    assert parse_settings(command_arguments(settings)) == settings


def test_options_become_the_configuration_of_the_daemon() -> None:
    config = config_of(
        {"--state-dir": ("/data",), "--insecure-tcp": (), "--host": ("tcp://[::1]",)}
    )
    assert config.state_dir == Path("/data")
    assert [endpoint.host for endpoint in config.tcp] == ["::1"]


def test_invalid_options_are_rejected() -> None:
    with pytest.raises(click.UsageError, match="No such option"):
        parse_settings(["--hots", "x"])
    with pytest.raises(click.UsageError, match="required by the TLS"):
        config_of({"--accept-tokens": ()})


def test_options_before_a_subcommand_are_rejected() -> None:
    result = CliRunner().invoke(stackd, ["--log-level", "debug", "install"])
    assert result.exit_code == 2
    assert "--log-level: put options after 'install'" in result.output
