"""The options of commands that wait for a stack, or for its deployment lock."""

from typing import Final

import click

from stack.console.duration_type import TASKS_TIMEOUT_S, duration, seconds_option
from stack.console.option_groups import option_group
from stack.deploy.options import StackOptions, WaitOptions
from stack.engine_api.rollout_rules import LONGEST_ROLLOUT_S
from stack.help_layout import RemedyOption

_SHORTEST_LOCK_WAIT_S: Final = 60.0
"""This outlasts the lock of a client that was killed."""

timeout_option = seconds_option(
    "--timeout", "timeout_s", default=TASKS_TIMEOUT_S, text="How long to wait for the tasks."
)
_TIMES = (
    timeout_option,
    seconds_option(
        "--stable",
        "stable_s",
        default=5.0,
        text="How long all tasks must stay up; at least 5 seconds if one has failed.",
    ),
)

wait_time_options = option_group("waiting", WaitOptions, *_TIMES)

waiting_options = option_group(
    "waiting",
    WaitOptions,
    click.option(
        "--detach/--no-detach",
        "-d",
        "is_detached",
        default=False,
        help="Return as soon as the cluster has accepted the stack. Default: wait until it is "
        "running.",
    ),
    *_TIMES,
)


def _lock_wait_s(ctx: click.Context, _: click.Parameter, given_s: float | None) -> float:
    """Return the value of --wait-lock, which by default follows the command's own time limit.

    Click has read that limit by now, as it reads the options that were given first, and the others
    in the order of their declarations.
    """
    if given_s is not None:
        return given_s
    timeout_s: float = ctx.params["timeout_s"]
    if (wait_timeout_s := ctx.params.get("wait_timeout_s")) is not None:  # as in Compose's `up`
        timeout_s = wait_timeout_s or LONGEST_ROLLOUT_S
    return max(timeout_s, _SHORTEST_LOCK_WAIT_S)


wait_lock_option = click.option(
    "--wait-lock",
    "wait_s",
    type=duration,
    callback=_lock_wait_s,
    metavar="SECONDS",
    help="How long to wait if the stack is locked by another deployment. Default: as long as "
    f"--timeout, and at least {_SHORTEST_LOCK_WAIT_S:g} seconds.",
)

lock_options = option_group(
    "stack_options",
    StackOptions,
    click.option(
        "--prune",
        "--remove-orphans",
        is_flag=True,
        help="After success, remove services, secrets, configs and networks of the stack that "
        "are no longer in the file.",
    ),
    click.option(
        "--atomic/--no-atomic",
        default=None,
        help="By default a failed update is rolled back (exit code 3), except for new images that "
        "have used their data. --atomic rolls back all services, also at --timeout, and removes a "
        "failed first deployment. --no-atomic rolls nothing back.",
    ),
    click.option(
        "--no-backup",
        cls=RemedyOption,
        is_flag=True,
        help="Do not back up volumes before a new image or a job, for example to repair a database "
        "that does not start.",
    ),
    wait_lock_option,
)
