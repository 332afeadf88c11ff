"""Recognizes a health check that cannot run at all, so that waiting for it does not help.

This module matches text of shells and of the programs that health checks run.
"""

import re
from typing import Final

from stack.engine_api.phrases import EXITED_WITH

_BROKEN_CHECK: Final = (
    rf"{re.escape(str(EXITED_WITH))} 12[67]\b"
    r"|(?::|command|executable file) not found(?: in | \|| \(|$)|exec failed"
    r"|(?:invalid|illegal|unrecognized|unknown) option|\b[Uu]sage: "
)
"""The exit code alone is not enough, as ``|| exit 1`` often hides it."""


def is_broken_check(output: str) -> bool:
    """Whether the output of a check, or a task's error with that output, shows such a check."""
    return re.search(_BROKEN_CHECK, output) is not None
