"""Declares the options that several commands share with Docker Compose."""

from typing import Final

import click
from click.core import ParameterSource

from stack.console.duration_type import WholeSeconds
from stack.console.terminal import turn_colors_off
from stack.engine_api.rollout_rules import LONGEST_ROLLOUT_S
from stack.engine_api.stop_timeouts import LONGEST_S
from stack.errors import UsageError

_NO_LIMIT: Final = 0
"""The value of --wait-timeout with which Compose waits for ever."""

stop_timeout_option = click.option(
    "-t",
    "stop_s",
    type=WholeSeconds(0, LONGEST_S),
    metavar="SECONDS",
    help="Time that a container gets to stop before it is killed, in place of its "
    "stop_grace_period. It applies to this command only.",
)

wait_timeout_option = click.option(
    "--wait-timeout",
    "wait_timeout_s",
    type=WholeSeconds(_NO_LIMIT, LONGEST_ROLLOUT_S),
    metavar="SECONDS",
    help="How long the services may take until they run, in place of --timeout; 0 sets no limit.",
)

index_option = click.option(
    "--index",
    type=click.IntRange(0),
    default=0,
    metavar="NUMBER",
    help="Use this replica of the service, counted from 1.",
)

pull_option = click.option(
    "--pull",
    type=click.Choice(("always", "missing", "never", "policy")),
    default="policy",
    help="When to look up an image in its registry: always, only if the cluster has none of that "
    "name, or never. Images that were built for the project are used in any case.",
)


def _turn_colors_off(_ctx: object, _param: object, is_given: bool) -> None:  # noqa: FBT001
    if is_given:
        turn_colors_off()


no_color_option = click.option(
    "--no-color",
    is_flag=True,
    expose_value=False,
    is_eager=True,
    callback=_turn_colors_off,
    help="Print without colours, as with NO_COLOR=1.",
)


def with_time_to_stop(timeout_s: float, stop_s: int | None, rounds: int = 1) -> float:
    """Extend the default of --timeout by the time of -t, for each round of containers that stop."""
    if stop_s is None or _is_timeout_given():
        return timeout_s
    return min(timeout_s + stop_s * rounds, LONGEST_ROLLOUT_S)


def timeout_of_wait(wait_timeout_s: int, stable_s: float) -> float:
    """Return the --timeout that a --wait-timeout stands for, which leaves out the time of --stable.

    Raises:
        UsageError: --timeout is given too.
    """
    if _is_timeout_given():
        raise UsageError(
            "--timeout and --wait-timeout both limit the wait: leave out one, and write -t SECONDS"
            " for the time that containers get to stop"
        )
    if wait_timeout_s == _NO_LIMIT:
        return LONGEST_ROLLOUT_S
    return min(wait_timeout_s + stable_s, LONGEST_ROLLOUT_S)


def _is_timeout_given() -> bool:
    source = click.get_current_context().get_parameter_source("timeout_s")
    return source is ParameterSource.COMMANDLINE
