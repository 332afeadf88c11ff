"""Destinations, and scripts on the machine itself, which run as they do through ssh."""

from pathlib import Path
from typing import Any

import pytest

from stack.errors import UsageError
from stack.hosts.destination import SSH_LABEL, THIS_HOST, Destination, parse_destination
from stack.hosts.host import Host, HostError
from stack.hosts.steps import checked_address, node_of


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(THIS_HOST, tmp_path, lambda *_: None)


@pytest.mark.parametrize("text", ["h1", "a.b@h-1.example.com:22", "me@corp@h1", "root@[fd00::1]:2"])
def test_a_destination_is_written_as_it_was_read(text: str) -> None:
    assert str(parse_destination(text)) == text


@pytest.mark.parametrize(
    "text",
    ["", "-oProxyCommand=x", "-l@h", "a@-h", "a b@h", "h;id", "$(id)", "h\n", "h:65536", "::1"],
)
def test_a_destination_has_nothing_for_a_shell_or_for_options(text: str) -> None:
    with pytest.raises(UsageError, match="invalid host"):
        parse_destination(text)


def test_a_password_in_a_destination_is_not_shown() -> None:
    with pytest.raises(UsageError) as raised:
        parse_destination("root:se@cret@h1")
    assert "cret" not in str(raised.value)


def test_values_and_data_arrive_unchanged_and_in_no_command_line(
    host: Host, tmp_path: Path
) -> None:
    value = "it's $HOME\n`id` \\n"
    (tmp_path / "data").write_text("=stackyard=\nrest")
    said = host.run('printf "%s|" "$1"; cat', value, data=tmp_path / "data")
    assert said == f"{value}|=stackyard=\nrest"
    assert "hidden" not in host.run("cat /proc/$$/cmdline /proc/$PPID/cmdline", "hidden")


def test_a_failure_is_one_short_line_and_endless_output_ends(host: Host) -> None:
    with pytest.raises(HostError, match=r"^no room$"):
        host.run("echo noise >&2; fail no room")
    with pytest.raises(HostError) as raised:
        host.run("yes error: again >&2")
    assert len(str(raised.value)) <= 400


@pytest.mark.parametrize("text", ["", "10.0.0.1 any", "10.0.0.0/8", "fe80::1%$(id)", "any"])
def test_only_an_address_gets_into_a_firewall(text: str) -> None:
    with pytest.raises(HostError, match="not an IP address"):
        checked_address(text)


def test_a_host_cannot_pass_for_a_node_that_is_reached_elsewhere(tmp_path: Path) -> None:
    node: Any = {"ID": "n1", "Spec": {"Labels": {SSH_LABEL: "root@h1"}}}

    def claim(name: str, node_id: str) -> object:
        host = Host(Destination(name, "admin"), tmp_path, lambda *_: None)
        return node_of(host, {"NodeID": node_id}, [node])

    assert claim("h1", "n1") is node
    with pytest.raises(HostError, match="which is root@h1"):
        claim("h2", "n1")
    with pytest.raises(HostError, match="another cluster"):
        claim("h2", "n2")


def test_a_recorded_host_cannot_pass_for_a_node_without_a_record(tmp_path: Path) -> None:
    nodes: Any = [{"ID": "worker", "Spec": {"Labels": {SSH_LABEL: "root@h1"}}}, {"ID": "manager"}]
    with pytest.raises(HostError, match="is recorded as worker"):
        node_of(Host(Destination("h1"), tmp_path, lambda *_: None), {"NodeID": "manager"}, nodes)


def test_a_script_that_sudo_has_swallowed_is_no_success(host: Host) -> None:
    host._sudo = "cat >/dev/null;"
    with pytest.raises(HostError, match="has not run the command"):
        host.run("true")
