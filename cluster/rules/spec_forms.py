"""Checks the form of names and the length of lists in a service's spec, before anything reads them.

`services` calls this module first. Names have the form that Docker Engines accept; the limits are
far above what a service needs, and keep managers from work that grows faster than the request. An
earlier release may have accepted what these rules refuse.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import astuple

from cluster.model.services.container import ConfigReference, ContainerSpec, Mount, SecretReference
from cluster.model.services.service import NetworkAttachmentConfig
from cluster.rules.problem import Problem, shown
from stack.engine_api.extensions import Extensions

MAX_ENTRIES: Final = 10_000
_MAX_ENTRIES_OF: Final = {
    "Ports": 65_535,
    "Mounts": 1000,
    "Networks": 1000,
    "Secrets": 1000,
    "Configs": 1000,
    "pre_start": 32,
    "post_start": 32,
    "pre_stop": 32,
}

_PLAIN: Final = (str, int, float)


class Form(NamedTuple):
    """The form of a name; the empty one always fits, as it means none."""

    pattern: re.Pattern[str]
    longest: int
    description: str

    def fits(self, name: str) -> bool:
        """Whether a name has this form."""
        return len(name) <= self.longest and self.pattern.fullmatch(name) is not None


NAME: Final = Form(
    re.compile(r"(?:[a-zA-Z0-9][a-zA-Z0-9_.-]*)?"),
    255,
    "of [a-zA-Z0-9_.-], and begin with a letter or digit",
)
"""Volumes, networks, services, secrets and configs."""

_PRINTABLE: Final = re.compile(r"[^\x00-\x1f\x7f]*")
_ALIAS: Final = Form(_PRINTABLE, 253, "printable characters")
_HOSTNAME: Final = Form(_PRINTABLE, 64, "printable characters")
_OF_A_PLUGIN: Final = Form(_PRINTABLE, 255, "printable characters")


def form_problems(value: object, place: str = "") -> Iterator[Problem]:
    """Check the names and lists of a spec, or of its settings beyond the Engine API at `place`."""
    if isinstance(value, msgspec.Struct):
        for member, name, form in _names(value):
            if "{{" not in name and not form.fits(name):
                text = f"{shown(name)}: use at most {form.longest} {form.description}"
                yield Problem(f"{place}.{member}".lstrip("."), text, may_stay=True, bad_name=name)
        for encoded, item in zip(value.__struct_encode_fields__, astuple(value), strict=True):
            if item and not isinstance(item, _PLAIN):
                yield from form_problems(item, f"{place}.{encoded}".lstrip("."))
    elif isinstance(value, tuple | list | Mapping):
        most = _MAX_ENTRIES_OF.get(place.rpartition(".")[2], MAX_ENTRIES)
        if len(value) > most:
            text = f"{len(value)} entries, at most {most} are allowed"
            yield Problem(place, text, "limit", may_stay=True)
        items = value.items() if isinstance(value, Mapping) else enumerate(value)
        for key, item in items:
            if not isinstance(item, _PLAIN):
                yield from form_problems(item, f"{place}[{key!r}]")


def _names(part: msgspec.Struct) -> Iterator[tuple[str, str, Form]]:
    """Yield member, name and required form for each name in a part of a spec."""
    match part:
        case Mount(type="volume"):
            options = part.volume_options
            driver = options.driver_config if options is not None else None
            is_local = driver is None or driver.name in {"", "local"}
            yield "Source", part.source, NAME if is_local else _OF_A_PLUGIN
        case NetworkAttachmentConfig():
            yield "Target", part.target, NAME
            for number, alias in enumerate(part.aliases):
                yield f"Aliases[{number}]", alias, _ALIAS
        case SecretReference():
            yield "SecretName", part.secret_name, NAME
        case ConfigReference():
            yield "ConfigName", part.config_name, NAME
        case ContainerSpec():
            yield "Hostname", part.hostname, _HOSTNAME
        case Extensions():
            for member, names in (("depends_on", part.depends_on), ("networks", part.networks)):
                yield from ((member, name, NAME) for name in names)
