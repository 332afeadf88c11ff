"""`stack token` explains the permissions that it grants."""

from cluster.model.token import GRANTABLE
from stack.cli.access.token import _RISKS
from tests.unit.stack.cli.command_line import Cli


def test_a_granted_permission_is_explained(cli: Cli) -> None:
    words = ("--allow", "host-binds", "--allow", "volumes")
    assert cli("token", "create", "ci", "--stack", "shop", *words) == "stk_ci\n"
    first, second = cli.err.splitlines()
    assert first.startswith("warning: --allow host-binds gives root access to every node")
    assert "volumes of all other stacks" in second
    cli("token", "create", "ci", "--stack", "shop")
    assert not cli.err


def test_every_permission_is_explained() -> None:
    assert _RISKS.keys() == {*GRANTABLE, "port=22"}


def test_a_token_either_deploys_or_only_reads(cli: Cli) -> None:
    assert cli("token", "create", "tv", "--read-only") == "stk_tv\n"
    cli("token", "create", "tv", code=2)
    assert "missing option --stack" in cli.err
    cli("token", "create", "tv", "--read-only", "--stack", "shop", code=2)
    assert "--read-only: cannot be combined with --stack" in cli.err
