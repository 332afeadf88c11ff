"""A group of projects is migrated, returns to Compose with `--to-compose`, and is migrated again."""

import pytest

from tools.lab.systemd_host import SYSTEMD
from tools.workloads.compose_server import LOGIN, compose_servers
from tools.workloads.market import Market
from tools.workloads.shops import ordering

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(1800),
]

ORDER_PAUSE_S = 0.6


@pytest.mark.variant(
    of="test_compose_gets_the_data_secrets_host_names_and_domains_and_needs_no_stackyard"
)
def test_a_migrated_group_returns_together_and_can_come_back() -> None:
    with compose_servers("round-trip", 1) as servers:
        market = Market(servers)
        with ordering(market, ORDER_PAUSE_S) as customer:
            market.add_note("first")
            host_name = market.host_name_of_notes()
            market.migrate()
            market.add_note("second")
            refusal = market.notes.migrate("--to-compose", code=1)
            assert "shares the network market with notes: name front too" in refusal

            said = servers.stack("migrate", LOGIN, "--all", "--to-compose")
            print(said)
            assert "./data stays in /srv/stall/data" in said
            assert "is finished first" in said
            customer.check()
            assert all(project.running_under_compose() for project in market.projects)
            assert servers.stack("service", "ls", "-q") == ""
            assert market.host_name_of_notes() == host_name
            assert market.add_note("third") == ["first", "second", "third"]
            assert str(max(customer.acknowledged())) in market.shared_orders()

            print(market.migrate())
            customer.check()
            assert all(project.running_in_cluster() for project in market.projects)
            assert market.add_note("fourth") == ["first", "second", "third", "fourth"]
