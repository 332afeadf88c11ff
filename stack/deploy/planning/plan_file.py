"""Saves the plan of a deployment in a file, and checks that it still applies.

The file has no content of secrets, configs or variables.  It identifies the described stack by a
salted scrypt digest (RFC 7914); the compose files are read again when the plan is applied.
"""

import hashlib
import json
from collections.abc import Iterator
from typing import Final

import msgspec

from stack.deploy.planning.differences import ObjectChange
from stack.deploy.planning.plan import ObservedStack
from stack.engine_api.text_files import file_text
from stack.errors import StackError, UsageError
from stack.translate.stack_spec import StackSpec

_FORMAT: Final = 1
_DESCRIBING: Final = (
    *("name", "services", "disabled", "networks", "secrets", "configs"),
    *("external_networks", "external_secrets", "external_configs"),
)
"""The members of a `StackSpec` that a plan's digest covers, besides its notes."""

_SCRYPT_COST: Final = 16384
_SCRYPT_BLOCK_SIZE: Final = 8
"""These take 16 MiB for each guess at a secret that went into the digest."""

_DIGEST_BYTES: Final = 16


class Base(msgspec.Struct, frozen=True):
    """The objects of a stack by name, each with a text that changes when the object does."""

    services: dict[str, str]  # ID and version
    networks: dict[str, str]  # ID
    secrets: dict[str, str]  # ID
    configs: dict[str, str]  # ID


class PlanFile(msgspec.Struct, frozen=True, kw_only=True):
    """The content of the file."""

    format: int = _FORMAT
    stack: str
    prune: bool
    base: Base
    salt: str
    target: str  # digest of what the compose files describe
    changes: tuple[ObjectChange, ...]
    preview: bool | msgspec.UnsetType = msgspec.UNSET  # true if it was made with --preview


def plan_file(
    wanted: StackSpec,
    observed: ObservedStack,
    changes: tuple[ObjectChange, ...],
    *,
    prune: bool,
    salt: str,
) -> PlanFile:
    """Make a plan's file; `salt` is random text."""
    return PlanFile(
        stack=wanted.name,
        prune=prune,
        base=base_of(observed),
        salt=salt,
        target=_digest(wanted, salt),
        changes=changes,
        preview=True if wanted.preview_lifetime_s else msgspec.UNSET,
    )


def read_plan(data: bytes, place: str) -> PlanFile:
    """Read a plan.

    Raises:
        UsageError: it is none, or of another version; `place` names it.
    """
    try:
        plan = msgspec.json.decode(file_text(data), type=PlanFile)
    except (msgspec.DecodeError, ValueError) as error:
        raise UsageError(f"{place}: not a plan from `stack diff -o`: {error}") from None
    if plan.format != _FORMAT:
        raise UsageError(f"{place}: format {plan.format} is of another version: create a new plan")
    return plan


def check_plan_kind(plan: PlanFile, *, is_preview: bool) -> None:
    """Raise `UsageError` unless a plan and the command agree on whether the stack is a preview."""
    if (plan.preview is True) != is_preview:
        advice = "leave out --preview" if is_preview else "add --preview"
        kind = "an ordinary stack" if is_preview else "a preview"
        raise UsageError(f"the plan is for {kind}: {advice}, or create a new plan")


def check_plan(plan: PlanFile, wanted: StackSpec, observed: ObservedStack) -> None:
    """Check that a plan still fits.

    Raises:
        StackError: it does not; the message says what differs.
    """
    if plan.stack != wanted.name:
        raise StackError(f"the plan is for stack {plan.stack}, not {wanted.name}")
    if plan.target != _digest(wanted, plan.salt):
        raise StackError(
            "the compose files, their variables, a mounted file or an image digest have changed "
            "since the plan was made: create a new plan"
        )
    if moved := list(_differences(plan.base, base_of(observed))):
        raise StackError(
            f"stack {plan.stack} has changed since the plan was made: {'; '.join(moved)}: create "
            "the plan again"
        )


def base_of(observed: ObservedStack) -> Base:
    """The state of a stack as it is compared later."""
    return Base(
        services={
            name: f"{service['ID']} {service['Version']['Index']}"
            for name, service in sorted(observed.services.items())
        },
        networks={name: observed.network_ids[name] for name in sorted(observed.own_networks)},
        secrets={name: item["ID"] for name, item in sorted(observed.secrets.items())},
        configs={name: item["ID"] for name, item in sorted(observed.configs.items())},
    )


def _differences(before: Base, after: Base) -> Iterator[str]:
    for kind in ("services", "networks", "secrets", "configs"):
        old = getattr(before, kind)
        new = getattr(after, kind)
        for name in sorted({*old, *new}):
            if old.get(name) == new.get(name):
                continue
            if name not in old:
                change = "is new"
            elif name not in new:
                change = "is gone"
            else:
                change = "was changed"
            yield f"{kind.removesuffix('s')} {name} {change}"


def _digest(wanted: StackSpec, salt: str) -> str:
    # The digests of images count, no matter who built them. Other members name paths of this
    # machine, and plans travel; the data of a first fill is no part of a plan.
    described = {name: msgspec.to_builtins(getattr(wanted, name)) for name in _DESCRIBING}
    described["notes"] = [note.text for note in wanted.notes]  # without file and line
    if wanted.preview_lifetime_s:
        described["preview"] = True
    text = json.dumps(described, sort_keys=True).encode()
    digest = hashlib.scrypt(
        text, salt=salt.encode(), n=_SCRYPT_COST, r=_SCRYPT_BLOCK_SIZE, p=1, dklen=_DIGEST_BYTES
    )
    return digest.hex()
