"""The option --filter: its requests, its errors, and its completion."""

import click
import pytest
from click.shell_completion import ShellComplete

from stack.cli.root_command import cli as root
from tests.unit.stack.cli.command_line import Cli

NAMESPACE = "com.docker.stack.namespace=shop"
LISTS = (
    "service ls", "service ps web", "services shop", "ps shop", "node ls", "node ps alpha",
    "secret ls", "configs ls", "network ls",
)  # fmt: skip


@pytest.fixture
def shop(cli: Cli) -> Cli:
    cli("service", "create", "-d", "--name", "web", "-l", NAMESPACE, "-l", "a=1", "i")
    cli("service", "create", "-d", "--name", "db", "-l", NAMESPACE, "i")
    return cli


@pytest.mark.parametrize("command", LISTS)
def test_every_list_sends_its_filters(shop: Cli, command: str) -> None:
    shop.engine.filters.clear()
    shop(*command.split(), "--filter", "name=web", "-f", " Name = db=1 ", "-f", "new=x")
    assert {"name": ["web", "db=1"], "new": ["x"]}.items() <= shop.engine.filters[-1].items()


def test_label_filters_are_added_to_that_of_the_stack(shop: Cli) -> None:
    assert len(shop("services", "-q", "shop").splitlines()) == 2
    assert shop("services", "--format", "{{.Name}}", "-f", "label=a=1", "shop") == "web\n"
    assert shop("ps", "--format", "{{.Name}}", "-f", "label=a", "shop") == "web.1\n"
    shop("ps", "-f", "label=none", "shop", code=1)
    assert shop.err == "error: nothing found in stack: shop\n"


def test_self_is_the_node_of_the_server(shop: Cli) -> None:
    shop.engine.filters.clear()
    shop("ps", "-f", "node=self", "-f", "node=beta", "shop")
    assert [one["node"] for one in shop.engine.filters if "node" in one] == [["node1", "beta"]]


def test_networks_have_scope_swarm_unless_the_filter_has_another(cli: Cli) -> None:
    cli("network", "ls", "-f", "driver=bridge")
    cli("network", "ls", "-f", "scope=local")
    assert cli.engine.filters == [
        {"scope": ["swarm"], "driver": ["bridge"]},
        {"scope": ["local"]},
    ]


@pytest.mark.parametrize("text", ["web", "=web", " ="])
def test_a_filter_without_a_value_is_a_usage_error(cli: Cli, text: str) -> None:
    cli("service", "ls", "--filter", text, code=2)
    assert cli.err == f"error: invalid --filter {text!r}: expected KEY=VALUE, such as name=web\n"
    assert cli.engine.filters == []


def test_completion_offers_keys_and_values() -> None:
    def offered(incomplete: str, *words: str) -> list[str]:
        complete = ShellComplete(root, {}, "stack", "_STACK_COMPLETE")
        found = complete.get_completions([*words, "--filter"], incomplete)
        return [one.value for one in found]

    assert offered("", "service", "ls")[:2] == ["id=", "label="]
    assert offered("ro", "node", "ls") == ["role=manager", "role=worker"]
    assert offered("n", "node", "ls") == ["name=", "node.label="]
    assert "desired-state=running" in offered("", "ps", "shop")
    assert offered("mode=gl", "services") == ["mode=global", "mode=global-job"]


def test_lists_that_docker_can_filter_have_the_option() -> None:
    context = click.Context(root)
    for words in LISTS:
        command: click.Command | None = root
        for word in words.split()[: 2 if words.split()[0] not in ("ps", "services") else 1]:
            assert isinstance(command, click.Group)
            command = command.get_command(context, word)
        assert command is not None
        assert any({"-f", "--filter"} == set(one.opts) for one in command.params), words
