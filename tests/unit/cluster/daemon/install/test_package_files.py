import re
from pathlib import Path

from cluster.daemon.install.package_files import link_directory, quoted, unit_files
from tests.support.systemd_units import assert_systemd_accepts

PROGRAMS = Path("/opt/stackyard/bin")


def command(text: str) -> str:
    [found] = re.findall(r"(?m)^ExecStart=(.*)$", text)
    return str(found)


def test_units_start_the_programs_of_the_package_with_the_options() -> None:
    settings = {
        "--state-dir": ("/data/stackyard",),
        "--engine": ("unix:///run/other.sock",),
        "--host": ("tcp://10.0.0.1:2376", "tcp://10.1.0.1:2376"),
        "--accept-tokens": (),
    }
    network, daemon = unit_files(PROGRAMS, settings)
    assert command(daemon.text) == (
        "/opt/stackyard/bin/stackd --state-dir /data/stackyard --engine unix:///run/other.sock"
        " --host tcp://10.0.0.1:2376 --host tcp://10.1.0.1:2376 --accept-tokens"
    )
    assert command(network.text) == (
        "/opt/stackyard/bin/stack-netd --engine unix:///run/other.sock"
        " --state-dir /data/stackyard/netd"
    )
    assert "Restart=always" in daemon.text


def test_arguments_are_quoted_for_systemd() -> None:
    assert quoted("tcp://10.0.0.1:2376") == "tcp://10.0.0.1:2376"
    assert quoted("100%$HOME") == "100%%$$HOME"
    assert quoted('my "host"\\') == '"my \\"host\\"\\\\"'
    assert quoted("") == '""'


def test_systemd_accepts_units_with_unusual_options(tmp_path: Path) -> None:
    for name in ("stackd", "stack-netd"):
        (tmp_path / name).write_text("#!/bin/sh\n")
        (tmp_path / name).chmod(0o755)
    for unit in unit_files(tmp_path, {"--hostname": ('a "b" \\ 100% $c ; d',)}):
        (tmp_path / unit.path.name).write_text(unit.text)
    assert_systemd_accepts(tmp_path)


def test_links_are_in_a_directory_that_sudo_searches() -> None:
    assert link_directory("/usr/local/sbin:/usr/local/bin:/usr/bin") == Path("/usr/local/bin")
    assert link_directory("/sbin:/bin:/usr/sbin:/usr/bin") == Path("/usr/bin")
    assert link_directory("") == Path("/usr/local/bin")
