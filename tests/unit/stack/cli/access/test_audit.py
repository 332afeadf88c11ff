"""``stack audit``: its request and its table."""

import json

from tests.unit.stack.cli.audit_entries import change, entry
from tests.unit.stack.cli.command_line import Cli


def test_a_record_is_one_line(cli: Cli) -> None:
    cli.engine.audit = [entry()]
    heading, line = cli("audit").splitlines()
    assert heading.split() == [
        "TIME",
        "WHO",
        "FROM",
        "NODE",
        "ACTION",
        "STACK",
        "REVISION",
        "CHANGES",
    ]
    assert line.split() == [
        "2026-11-30",
        "21:00:01",
        "token",
        "ci",
        "tcp",
        "10.0.0.7",
        "alpha",
        "stack",
        "deploy",
        "shop",
        "3",
        "updated",
        "service",
        "shop_web",
        "(nginx:2)",
    ]


def test_a_table_shows_the_first_changes_and_the_number_of_others(cli: Cli) -> None:
    changes = [change(name) for name in "abcde"]
    cli.engine.audit = [entry(Changes=changes, LeftOut=4, Revision=0)]
    assert "updated service c, 6 more" in cli("audit")
    assert json.loads(cli("audit", "--json")) == cli.engine.audit
    assert cli("audit", "--format", "{{.Who}}") == "token ci\n"
    assert cli("audit", "-q") == "a1\n"


def test_a_refusal_is_shown_in_place_of_changes(cli: Cli) -> None:
    cli.engine.audit = [entry(Changes=[], Refusal="may not")]
    assert "REFUSED: may not" in cli("audit")


def test_options_become_the_query(cli: Cli) -> None:
    cli.engine.audit = []
    cli("audit", "--stack", "shop", "--since", "1700000000", "-n", "7")
    assert cli.engine.log_queries[-1] == {"stack": "shop", "since": "1700000000", "limit": "7"}
    cli("audit", "--limit", "0", "--since", "10m")
    assert set(cli.engine.log_queries[-1]) == {"since"}
    cli("audit", "--since", "yesterday", code=2)
    assert "--since: 'yesterday' is no time" in cli.err


def test_docker_swarm_has_no_audit_log(cli: Cli) -> None:
    cli("audit", code=1)
    assert "not supported by Docker Swarm" in cli.err


def test_the_table_names_a_user_as_the_history_does(cli: Cli) -> None:
    cli.engine.audit = [entry(Who="user root")]
    assert " root@alpha " in cli("audit")
    assert cli("audit", "--format", "{{.Who}}") == "user root\n"
