"""The systemd units start the installed programs, and the network process before the engine."""

import re
import tomllib
from configparser import RawConfigParser
from pathlib import Path

import pytest

from cluster.daemon.interpreter.watchdog import START_LIMIT_S
from cluster.features.proxy.memory import PROTECTED_BYTES
from tests.support.systemd_units import assert_systemd_accepts

ROOT = Path(__file__).parents[2]
DIRECTORY = ROOT / "cluster/daemon/install/files"
UNITS = sorted(DIRECTORY.glob("*.service"))


def unit(name: str) -> RawConfigParser:
    parser = RawConfigParser(strict=False)
    parser.optionxform = str  # names as they are written
    parser.read(DIRECTORY / name)
    return parser


@pytest.mark.parametrize("path", UNITS, ids=lambda path: path.name)
def test_a_unit_starts_an_installed_program_and_restarts_it(path: Path) -> None:
    programs = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
    service = unit(path.name)["Service"]
    command, *options = service["ExecStart"].split()
    assert Path(command).name in programs
    assert not options  # defaults are those of the program, which its page lists
    assert service["Restart"] == "always"


@pytest.mark.parametrize("path", UNITS, ids=lambda path: path.name)
def test_a_unit_may_open_enough_files_for_thousands_of_networks(path: Path) -> None:
    assert int(unit(path.name)["Service"]["LimitNOFILE"]) >= 100_000


def test_the_network_process_is_ready_before_the_engine_starts() -> None:
    networks = unit("stack-netd.service")
    assert "docker.service" in networks["Unit"]["Before"].split()
    assert networks["Service"]["Type"] == "notify"
    assert "docker.service" in networks["Install"]["WantedBy"].split()


@pytest.mark.parametrize("path", UNITS, ids=lambda path: path.name)
def test_a_restarted_unit_restarts_no_other(path: Path) -> None:
    assert not {"Requires", "BindsTo", "PartOf"} & set(unit(path.name)["Unit"])


@pytest.mark.parametrize("path", UNITS, ids=lambda path: path.name)
def test_a_unit_is_restarted_forever_and_writes_no_core_dumps(path: Path) -> None:
    parts = unit(path.name)
    assert parts["Unit"]["StartLimitIntervalSec"] == "0"
    assert parts["Service"]["LimitCORE"] == "1"  # unlike 0, this also holds for a pipe
    assert parts["Service"]["UMask"] == "0077"


@pytest.mark.parametrize("path", UNITS, ids=lambda path: path.name)
def test_a_unit_shares_the_mounts_of_the_engine(path: Path) -> None:
    """Files of tasks and namespaces are mounted for it to see."""
    own_mounts = (
        "Private",
        "Protect",
        "ReadOnly",
        "ReadWrite",
        "Inaccessible",
        "Temporary",
        "Bind",
    )
    options = unit(path.name)["Service"]
    assert not [name for name in options if name.startswith((*own_mounts, "Root", "DynamicUser"))]


@pytest.mark.parametrize("path", UNITS, ids=lambda path: path.name)
def test_a_unit_has_the_limit_that_its_daemon_shortens(path: Path) -> None:
    assert float(unit(path.name)["Service"]["WatchdogSec"]) == START_LIMIT_S


def test_the_slice_protects_the_memory_of_both_units_and_the_proxy() -> None:
    of_units = [unit(path.name)["Service"]["MemoryMin"] for path in UNITS]
    total_mb = sum(int(size.removesuffix("M")) for size in of_units) + PROTECTED_BYTES // 2**20
    assert unit("system-slice.conf")["Slice"]["MemoryMin"] == f"{total_mb}M"


def test_systemd_accepts_every_option(tmp_path: Path) -> None:
    for path in UNITS:  # with a program that is there
        text = re.sub(r"(?m)^ExecStart=.*", "ExecStart=/bin/true", path.read_text())
        (tmp_path / path.name).write_text(text)
    assert_systemd_accepts(tmp_path)
