"""Compares a volume that an engine has with what a mount asks for.

An engine takes an existing volume as it is, whatever driver and options the mount names. So the
client, the managers and the node compare them, all by this rule.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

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


def difference(current: VolumeSettings, wanted: VolumeSettings) -> str:
    """Describe how a volume differs from what a mount asks for, without passwords; "" if not.

    A mount that names no options accepts the volume as it is, unless the mount's own stack has
    created the volume.
    """
    stack = wanted.labels.get(NAMESPACE_LABEL)
    is_own = stack is not None and stack == current.labels.get(NAMESPACE_LABEL)
    has_same_driver = _driver(wanted) == _driver(current)
    accepts_driver = not wanted.driver or has_same_driver
    if not is_own and not wanted.options and accepts_driver:
        return ""
    if not has_same_driver:
        return f"driver {_shown(_driver(current))} instead of {_shown(_driver(wanted))}"
    # Only the engine that created a plugin's volume knows its options.
    if _driver(current) != _LOCAL and not current.options:
        return ""
    return changed_values(current.options, wanted.options)


def is_other_data(current: VolumeSettings, wanted: VolumeSettings) -> bool:
    """Whether a `difference` may lead a task to other data than it asks for."""
    return current.is_elsewhere or wanted.is_elsewhere


def changed_values(current: Mapping[str, str], wanted: Mapping[str, str]) -> str:
    """Return the options or labels that differ, each with both values; no passwords."""
    found = []
    for key in sorted(key for key in {*current, *wanted} if current.get(key) != wanted.get(key)):
        old = _shown_value(current, key)
        new = _shown_value(wanted, key)
        is_secret = old == new and HIDDEN in old
        values = "with another secret" if is_secret else f"{old} instead of {new}"
        unquoted_key = _shown(key)[1:-1]
        found.append(f"{unquoted_key} {values}")
    return ", ".join(found[:_MOST]) + (" and more" if len(found) > _MOST else "")


def way_out(name: str) -> str:
    """Return what a user can do about a volume with other options."""
    return (
        "a volume keeps the options that it was made with: give it another name, or remove its "
        f"services, save its data with 'stack volume save {name} -o FILE' unless that is on a "
        f"device, run 'stack volume rm {name}' and deploy again"
    )


def _redacted(value: str, name: str) -> str:
    """Return an option without passwords, even if a node has redacted it already."""
    return str(redacted_option(value.replace(HIDDEN, "\0"), name)).replace("\0", HIDDEN)


def _driver(settings: VolumeSettings) -> str:
    return settings.driver.removesuffix(":latest") or _LOCAL


def _shown_value(values: Mapping[str, str], key: str) -> str:
    return _shown(_redacted(values[key], key)) if key in values else "none"


def _shown(value: str) -> str:
    return repr(value[:_LONGEST])
