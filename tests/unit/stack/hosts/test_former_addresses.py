"""Which rules go when ports are closed. The steps run, with a ufw that only writes down its words."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from stack.errors import StackError
from stack.hosts import former_addresses, steps
from stack.hosts.destination import SSH_LABEL, THIS_HOST
from stack.hosts.fleet import Fleet
from stack.hosts.host import Host


@pytest.mark.parametrize("expects_rules", [True, False])
def test_only_the_rules_of_the_address_go_and_a_node_without_a_login_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expects_rules: bool
) -> None:
    def step(_: Host, name: str, *values: str) -> str:
        ufw = f'ufw() {{ echo "$*" >>{tmp_path}/typed; }}'
        script = f'{steps._STEPS}\nRECORD={tmp_path}\n{ufw}\n"$@"'
        return Host(THIS_HOST, tmp_path, lambda *_: None).run(script, name, *values)

    monkeypatch.setattr(Host, "connect", lambda _: None)
    monkeypatch.setattr(Host, "needs_password", lambda _: False)
    monkeypatch.setattr(former_addresses, "step", step)
    (tmp_path / "firewall").write_text("10.0.0.3 2377/tcp ufw -\n10.0.0.30 2377/tcp ufw -\n")
    client: Any = SimpleNamespace(
        nodes=lambda: [{"ID": "h1", "Spec": {"Labels": {SSH_LABEL: "h1"}}}, {"ID": "h2"}],
        info=dict,
        endpoint=SimpleNamespace(scheme="tcp"),
    )
    said: list[str] = []
    with (
        Fleet(lambda _, text: said.append(text), str, may_ask=False) as fleet,
        pytest.raises(StackError, match="no login to h2 is known"),
    ):
        former_addresses.close_firewalls(
            client, fleet, ["10.0.0.3", "10.0.0.4"], expects_rules=expects_rules
        )
    lacking = ["has no rules of 'stack node add' for 10.0.0.4"] if expects_rules else []
    assert said == ["closed the cluster's ports to 10.0.0.3", *lacking]
    typed = (tmp_path / "typed").read_text()
    assert typed == "delete allow from 10.0.0.3 to any port 2377 proto tcp\n"
    assert (tmp_path / "firewall").read_text() == "10.0.0.30 2377/tcp ufw -\n"
