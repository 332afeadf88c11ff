"""Declares ``--preview`` and its options; `stack.console.preview` loads a project with them."""

import re
from typing import Final

import click
import msgspec

from stack.console.duration_type import read_lifetime
from stack.console.option_groups import option_group
from stack.console.project_choice import root_option
from stack.engine_api.previews import LONGEST_LIFETIME_S, lifetime_text
from stack.engine_api.proxy import DOMAIN
from stack.errors import UsageError

_DAY_S: Final = 24 * 3600
_STACK_NAME: Final = r"[a-zA-Z0-9][a-zA-Z0-9_.-]*"

DEFAULT_LIFETIME_S: Final = 3 * _DAY_S
"""A preview from Friday is still there on Monday."""


class PreviewChoice(msgspec.Struct, frozen=True, kw_only=True):
    """How a project becomes a preview; its domains are below `domain`, if that is given.

    With `is_quiet`, the command does not say how the preview differs from the files. A new preview
    gets the data of the stack `data_from`, if that is given. A command that does not deploy the
    domains clears `checks_domains`, as it does not know `domain`.
    """

    lifetime_s: float = DEFAULT_LIFETIME_S
    domain: str = ""
    data_from: str = ""
    is_quiet: bool = False
    checks_domains: bool = True


def check_named(choice: PreviewChoice | None, stack: str) -> None:
    """Refuse a preview without a name on the command line: the project's name is production's."""
    if choice is not None and not stack and not root_option("project_name"):
        raise UsageError(
            "--preview needs a name of its own, as the project's name is that of production:"
            " write it as in 'stack deploy --preview shop-pr-17' or 'stack -p shop-pr-17 up"
            " --preview'"
        )


def _choice(
    *,
    is_preview: bool,
    expires_s: float | None = None,
    preview_domain: str | None = None,
    data_from: str | None = None,
) -> PreviewChoice | None:
    if not is_preview:
        if expires_s is not None or preview_domain is not None:
            raise UsageError("--expires and --preview-domain are for previews: add --preview")
        if data_from is not None:
            raise UsageError(
                "--data-from is for previews: add --preview, or use"
                " `stack backup restore --to-volume`"
            )
        return None
    if data_from is not None and not re.fullmatch(_STACK_NAME, data_from):
        raise UsageError(f"--data-from: {data_from!r} is not the name of a stack: see `stack ls`")
    lifetime_s = DEFAULT_LIFETIME_S if expires_s is None else expires_s
    if not 1 <= lifetime_s <= LONGEST_LIFETIME_S:
        is_whole = lifetime_s > 0 and float(lifetime_s).is_integer()
        given = lifetime_text(int(lifetime_s)) if is_whole else f"{lifetime_s:.12g} s"
        longest = lifetime_text(LONGEST_LIFETIME_S)
        raise UsageError(f"--expires: {given} is not from 1s to {longest}")
    domain = (preview_domain or "").lower().removesuffix(".")
    if preview_domain is not None and not re.fullmatch(DOMAIN, domain):
        raise UsageError(
            f"--preview-domain: {preview_domain!r} is not a domain like previews.example.net"
        )
    return PreviewChoice(lifetime_s=lifetime_s, domain=domain, data_from=data_from or "")


def _choice_for_build(*, is_preview: bool, expires_s: float | None) -> PreviewChoice | None:
    choice = _choice(is_preview=is_preview, expires_s=expires_s)
    return None if choice is None else msgspec.structs.replace(choice, checks_domains=False)


_PREVIEW: Final = click.option(
    "--preview",
    "is_preview",
    is_flag=True,
    help="The stack is a preview: it shares nothing with other stacks, and expires with its data.",
)
_EXPIRES: Final = click.option(
    "--expires",
    "expires_s",
    callback=read_lifetime,
    metavar="DURATION",
    help="Remove the preview so long after its last deployment, such as 12h. Default: 3d.",
)
_DOMAIN: Final = click.option(
    "--preview-domain",
    metavar="DOMAIN",
    help="Serve the preview as STACK.DOMAIN. Default: STACK before each domain of the files.",
)
_DATA_FROM: Final = click.option(
    "--data-from",
    metavar="STACK",
    help="Fill a new preview's volumes from the newest backups of this stack.",
)

preview_options = option_group("preview", _choice, _PREVIEW, _EXPIRES, _DOMAIN, _DATA_FROM)
"""For commands that deploy."""

compared_preview_options = option_group("preview", _choice, _PREVIEW, _DOMAIN)
"""For commands that only compare or check."""

built_preview_options = option_group("preview", _choice_for_build, _PREVIEW, _EXPIRES)
"""For commands that only build."""
