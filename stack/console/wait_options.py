"""The options of commands that wait for a stack, or for its deployment lock."""

import click

from stack.console.duration_type import TASKS_TIMEOUT_S, seconds_option
from stack.console.option_groups import option_group
from stack.deploy.options import StackOptions, WaitOptions

_TIMES = (
    seconds_option(
        "--timeout", "timeout_s", default=TASKS_TIMEOUT_S, text="How long to wait for the tasks."
    ),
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

wait_lock_option = seconds_option(
    "--wait-lock",
    "wait_s",
    default=60.0,
    text="How long to wait if the stack is locked by another deployment.",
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
        "--atomic",
        is_flag=True,
        help="If a service fails, roll back the whole stack (exit code 3). With --detach the "
        "managers do so within --timeout, and 'stack wait' reports the result.",
    ),
    wait_lock_option,
)
