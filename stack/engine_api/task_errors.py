"""Explains the error of a task to people: what has happened, and what comes next.

The error itself keeps Docker's words, because scripts and clients match them. The dashboard,
``stack status`` and a failed deployment show its explanation, and the doctor gives the same advice.
"""

import re
from typing import Final, NamedTuple

from stack.engine_api import docker_phrases, phrases
from stack.engine_api.rollout_rules import LOST_WITH_ENGINE
from stack.engine_api.well_known import FREE_SPACE
from stack.engine_api.wording import as_sentence, counted

_EXIT: Final = re.compile(rf"{docker_phrases.NON_ZERO_EXIT} \((\d+)\)(.*)", re.DOTALL)

_NEED_NO_ADVICE: Final = (
    phrases.NEVER_PULLED,
    phrases.NO_ROOM_FOR_IMAGE,
    phrases.KEEPS_OPTIONS,
    phrases.STILL_WRITES,
    phrases.NETWORK_NAME_TAKEN,
)

_CHECK_THE_NAME: Final = "check the image's name, and deploy with --with-registry-auth"
_FREE_THE_PORT: Final = "stop what uses that port, or publish another one"
_ADVICE: Final = {
    docker_phrases.NO_RESOURCES: "lower its deploy.resources.reservations, or add a node",
    docker_phrases.HOST_PORT_IN_USE: "publish another port, run fewer replicas, or add a node",
    docker_phrases.NODES_UNAVAILABLE: "bring nodes back, add some, or change its placement",
    docker_phrases.UNMET_CONSTRAINTS: (
        "change its deploy.placement.constraints, or label or add a node that meets them"
    ),
    docker_phrases.NO_SUITABLE_NODE: (
        "bring nodes back, add some, or change its placement and reservations"
    ),
    docker_phrases.NO_SPACE: FREE_SPACE,
    docker_phrases.PULL_DENIED: _CHECK_THE_NAME,
    docker_phrases.NO_SUCH_IMAGE: _CHECK_THE_NAME,
    docker_phrases.MANIFEST: "check the image's name and tag",
    **dict.fromkeys(docker_phrases.PORT_TAKEN, _FREE_THE_PORT),
    **dict.fromkeys(docker_phrases.NO_PROGRAM, "check its command, entrypoint and image"),
}
"""The advice for an error that has one of Docker's phrases; the first that fits counts."""


class Explanation(NamedTuple):
    """The error of a task for people.

    Attributes:
        cause: a clause that can follow the name of the task or its service.
        next_step: sentences on what the cluster will do or the user should; "" if `cause` has
            that already, or nothing is known.
    """

    cause: str
    next_step: str = ""


def explain(error: str, logs_command: str = "") -> Explanation:
    """Explain the error of a task; an unknown error is its own cause.

    `logs_command` is advised after a crash. A caller that shows the log itself passes none.
    """
    if phrases.NOT_HEALTHY_YET.begins(error) or phrases.STEP_IS_RUNNING.ends(error):
        return Explanation(error)  # nothing has failed so far
    if error.startswith(docker_phrases.NO_SUITABLE_NODE):
        return _without_node(error)
    advice = advice_for(error)
    if advice is None and logs_command and _EXIT.match(error):
        advice = f"look for the cause in its log: `{logs_command}`"
    return Explanation(_cause(error), as_sentence(advice or ""))


def advice_for(error: str) -> str | None:
    """Return what helps after an error: "" if it has its own advice, None if only logs can tell."""
    if error.startswith(docker_phrases.UNHEALTHY) or phrases.PORT_CLOSED.begins(error):
        return None  # its container was left running, and may only be slow
    if is_of_check(error):
        # The logs would not help, as they lack the check's output.
        return "fix what its health check reports, or the check, and deploy again"
    if _needs_no_advice(error):
        return ""
    if phrases.WAITING.begins(error):
        return "it starts by itself when that is over"
    if error.endswith(LOST_WITH_ENGINE):
        return "it starts again by itself if its restart policy allows that"
    if phrases.DISK_NEARLY_FULL.is_in(error):
        return FREE_SPACE
    if phrases.OUT_OF_MEMORY.ends(error):
        return "raise its memory limit if it has one, or free memory on its node"
    return next((advice for phrase, advice in _ADVICE.items() if phrase in error), None)


def without_offer(error: str) -> str:
    """Return an error without the command that restores lost volumes, which is shown only once."""
    if not is_with_offer(error):
        return error
    return f"{docker_phrases.NO_SUITABLE_NODE} ({_without_node(error).cause})"


def is_with_offer(error: str) -> bool:
    """Whether an error has the command that restores the lost volumes of its task's stack."""
    has_no_node = error.startswith(docker_phrases.NO_SUITABLE_NODE)
    return has_no_node and phrases.RESTORE_COMMAND.is_in(error)


def is_of_check(error: str) -> bool:
    """Whether an error is that of a health check."""
    return docker_phrases.UNHEALTHY in error or phrases.NOT_HEALTHY_YET.is_in(error)


def _without_node(error: str) -> Explanation:
    """Explain a refusal of the scheduler, which has its reasons in parentheses."""
    reasons = error.partition("(")[2].removesuffix(")")
    if advice := advice_for(error):
        cause = ": ".join(filter(None, ("no node can run it", reasons)))
        return Explanation(cause, as_sentence(advice))
    # A way out follows its cause as "CAUSE: COMMAND" or as "CAUSE; WORDS: COMMAND".
    cause = reasons.partition(": ")[0].rsplit("; ", 1)[0]
    way_out = reasons.removeprefix(cause).lstrip(":; ")
    return Explanation(cause, _outlook(way_out))


def _outlook(way_out: str) -> str:
    """Say when a task that waits for its data will run again, before the way out."""
    delay_s = phrases.FAILS_OVER_AFTER.after(way_out).removesuffix("s")
    if delay_s.isdecimal():
        offer = phrases.FAILS_OVER_AFTER.before(way_out)
        return (
            f"It returns by itself soon after that node has been down for {_duration(int(delay_s))}"
            f", with the data of its backup. {as_sentence(f'{offer} by hand')}"
        )
    if phrases.RESTORE_COMMAND.is_in(way_out):
        return f"It waits until that data is back or restored. {as_sentence(way_out)}"
    return as_sentence(way_out)


def _duration(seconds: int) -> str:
    minutes, rest = divmod(seconds, 60)
    return counted(seconds, "second") if rest else counted(minutes, "minute")


def _cause(error: str) -> str:
    if docker_phrases.UNHEALTHY in error:  # its exit code only shows that it was told to stop
        return f"its health check failed{error.partition(docker_phrases.UNHEALTHY)[2]}"
    ended = _EXIT.match(error)
    if ended is None:
        return error
    if phrases.OUT_OF_MEMORY.ends(error):
        return "it ran out of memory"
    if error.endswith(LOST_WITH_ENGINE):
        return f"it {LOST_WITH_ENGINE}"
    return f"its program exited with code {ended[1]}{ended[2]}"


def _needs_no_advice(error: str) -> bool:
    return (
        any(way_out in error for way_out in phrases.WAYS_OUT)
        or any(phrase.is_in(error) for phrase in _NEED_NO_ADVICE)
        or docker_phrases.NO_BIND_SOURCE in error  # the node adds advice to the engine's error
    )
