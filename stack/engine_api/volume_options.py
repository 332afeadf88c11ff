"""Compares a volume that an engine has with what a mount asks for.

An engine takes an existing volume as it is, whatever driver and options the mount names. So the
client, the managers and the node compare them, all by this rule.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from stack.engine_api.phrases import KEEPS_OPTIONS
from stack.engine_api.redaction import HIDDEN, redacted_option
from stack.engine_api.well_known import NAMESPACE_LABEL

_LOCAL: Final = "local"
_LONGEST: Final = 200  # characters of a value that are shown
_MOST: Final = 5  # options that are named


class VolumeSettings(NamedTuple):
    """Driver, options and labels of a volume or of a mount; the driver "" is the local one."""

    driver: str
    options: Mapping[str, str]
    labels: Mapping[str, str]

    @property
    def is_elsewhere(self) -> bool:
        """Whether the settings say where the data is, and it is not in the engine's directory."""
        return _driver(self) != _LOCAL or bool(self.options.get("device"))

    def redacted(self) -> VolumeSettings:
        """Return the settings without passwords, as nodes report them."""
        options = {name: _redacted(value, name) for name, value in self.options.items()}
        return self._replace(options=options)


def difference(has: VolumeSettings, asks: VolumeSettings) -> str:
    """Return what a volume has in place of what a mount asks for, "" if it suits; no passwords.

    A mount that names no options takes the volume as it is, unless its own stack has made that.
    """
    stack = asks.labels.get(NAMESPACE_LABEL)
    is_own = stack is not None and stack == has.labels.get(NAMESPACE_LABEL)
    if not (is_own or asks.options) and (not asks.driver or _driver(asks) == _driver(has)):
        return ""
    if _driver(has) != _driver(asks):
        return f"driver {_shown(_driver(has))} instead of {_shown(_driver(asks))}"
    if _driver(has) != _LOCAL and not has.options:  # only the engine that made it knows them
        return ""
    return changed_values(has.options, asks.options)


def is_other_data(has: VolumeSettings, asks: VolumeSettings) -> bool:
    """Whether a `difference` may lead a task to other data than it asks for."""
    return has.is_elsewhere or asks.is_elsewhere


def changed_values(has: Mapping[str, str], asks: Mapping[str, str]) -> str:
    """Return the options or labels that differ, each with both values; no passwords."""
    found = []
    for key in sorted(key for key in {*has, *asks} if has.get(key) != asks.get(key)):
        old, new = (_shown(_redacted(it[key], key)) if key in it else "none" for it in (has, asks))
        is_secret = old == new and HIDDEN in old
        values = "with another secret" if is_secret else f"{old} instead of {new}"
        found.append(f"{_shown(key)[1:-1]} {values}")
    return ", ".join(found[:_MOST]) + (" and more" if len(found) > _MOST else "")


def way_out(name: str) -> str:
    """Return what a user can do about a volume with other options."""
    return (
        f"{KEEPS_OPTIONS} that it was made with: give it another name, or remove its "
        f"services, save its data with 'stack volume save {name} -o FILE' unless that is on a "
        f"device, run 'stack volume rm {name}' and deploy again"
    )


def _redacted(value: str, name: str) -> str:
    """Return an option without passwords; earlier releases report some that they do not know."""
    return str(redacted_option(value.replace(HIDDEN, "\0"), name)).replace("\0", HIDDEN)


def _driver(settings: VolumeSettings) -> str:
    return settings.driver.removesuffix(":latest") or _LOCAL


def _shown(value: str) -> str:
    return repr(value[:_LONGEST])
