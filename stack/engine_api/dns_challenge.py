"""Reads the file of ``stack proxy up --dns``, which the client checks and the leader uses.

It has lines NAME=VALUE. Four names are ours, and all others are variables of lego's provider.
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from stack.engine_api.proxy import DOMAIN, WILDCARD

LEGO_IMAGE: Final = "goacme/lego:v4.35.2"
"""lego 5 has another command line, so this cannot simply be raised to it."""


class DnsSettings(NamedTuple):
    """How the names in some zones are validated; `variables` hold credentials."""

    provider: str
    zones: tuple[str, ...]
    resolvers: tuple[str, ...]
    image: str
    variables: Mapping[str, str]

    def __repr__(self) -> str:
        """Omit the credentials."""
        return f"DnsSettings({self.provider})"

    def covers(self, name: str) -> bool:
        """Whether a domain or wildcard lies in one of the zones."""
        base = name.removeprefix(WILDCARD)
        return any(f".{base}".endswith(f".{zone}") for zone in self.zones)


def parse_dns_settings(text: str) -> DnsSettings:
    """Return the settings in a file's text.

    Raises:
        ValueError: it is invalid; the message quotes no credentials.
    """
    variables = {}
    for number, line in enumerate(map(str.strip, text.removeprefix("\ufeff").splitlines()), 1):
        if not line or line.startswith("#"):
            continue
        name, equals, value = map(str.strip, line.removeprefix("export ").partition("="))
        if not (equals and name.isascii() and name.isidentifier()) or "\0" in value:
            raise ValueError(f"line {number} is not NAME=VALUE")
        variables[name] = _unquoted(value)
    provider = variables.pop("PROVIDER", "")
    if not re.fullmatch("[a-z0-9-]+", provider):
        raise ValueError("add lego's name for your DNS provider, like PROVIDER=cloudflare")
    zones = tuple(zone.lower().removesuffix(".") for zone in _items(variables.pop("ZONES", "")))
    if not zones or not all(re.fullmatch(DOMAIN, zone) for zone in zones):
        raise ValueError("list the provider's zones, like ZONES=example.com,example.org")
    resolvers = _items(variables.pop("RESOLVERS", ""))
    image = variables.pop("IMAGE", "") or LEGO_IMAGE
    return DnsSettings(provider, zones, resolvers, image, variables)


def _unquoted(value: str) -> str:
    """Return a value without its quotes, and without a comment after it."""
    quote = value[:1]
    if quote in {"'", '"'} and quote in value[1:]:
        return value[1:].partition(quote)[0]
    return value.partition(" #")[0].rstrip()


def _items(text: str) -> tuple[str, ...]:
    return tuple(text.replace(",", " ").split())
