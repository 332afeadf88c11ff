"""Reads the options of the deployed reverse proxy, so that ``stack proxy up`` keeps them.

They are read from the proxy's service and from Caddy's configuration, which
`stack.features.proxy.rules` has made. That also works for the stored proxy of any release.
"""

import base64
import ipaddress
import json
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Service
from stack.engine_api.proxy import (
    CA_ACCOUNT,
    CA_ROOT,
    DNS_SETTINGS,
    OWN_CERTIFICATE,
    SERVICE,
    STACK,
)
from stack.engine_api.well_known import IMAGE_LABEL
from stack.errors import StackError
from stack.features.proxy.rules import IMAGE, LOCAL_CA, ProxyOptions, StoredFile

ALL: Final = "all"
"""The value of --reset that stands for every option."""

_DEFAULT_IMAGES: Final = frozenset({"caddy:2.11", "caddy:2.11.7", IMAGE})
"""The defaults of all releases. A proxy that runs one of them moves on to the present default."""


def earlier_options(
    client: EngineClient, service: Service | None, reset: Collection[str]
) -> ProxyOptions:
    """Return the options of the proxy's `service`; the defaults without one, or if all are reset.

    Raises:
        StackError: the service is not as ``stack proxy up`` has made it.
    """
    if service is None or ALL in reset:
        return ProxyOptions()
    try:
        return _options_of(client, service["Spec"])
    except LookupError, ValueError, TypeError:
        raise StackError(
            f"cannot read the earlier options from service {SERVICE}, as it was changed by hand: "
            f"give all options, and add --reset {ALL}"
        ) from None


def kept_options(
    earlier: ProxyOptions, given: Mapping[str, Any], reset: Collection[str]
) -> dict[str, Any]:
    """Return the `earlier` options that are neither given, reset nor the default.

    All options are named as in `ProxyOptions`.
    """
    defaults = ProxyOptions()
    replaced = {*given, *reset}
    if "ca" in replaced and given.get("ca", defaults.ca) != earlier.ca:
        replaced |= {"ca_root", "ca_account"}  # they belong to the earlier authority
    return {
        name: value
        for name, value in earlier._asdict().items()
        if name not in replaced and value != getattr(defaults, name)
    }


def dropped_values(earlier: ProxyOptions, given: Mapping[str, Any]) -> Iterator[str]:
    """Yield a warning for each given option that lacks some of its `earlier` values.

    Stored certificates cannot be read, so they are only counted.
    """
    advice = "give all values of that option each time"
    behind = [str(ipaddress.ip_network(one)) for one in given.get("behind", earlier.behind)]
    for name, values in (("behind", behind), ("header", given.get("header", earlier.header))):
        if dropped := [one for one in getattr(earlier, name) if one not in values]:
            yield f"the proxy no longer has --{name} {', '.join(dropped)}: to keep it, {advice}"
    number = len(given.get("certificate", earlier.certificate))
    if number < len(earlier.certificate):
        yield (
            f"the proxy had {len(earlier.certificate)} of your certificates, and now has only"
            f" {number}; other domains get theirs from the CA: to keep them all, give"
            " --certificate for each"
        )


def _options_of(client: EngineClient, spec: Json) -> ProxyOptions:
    client.check_sees_values(STACK, "read the options of the proxy")
    template = spec["TaskTemplate"]
    container = template["ContainerSpec"]
    config = client.request("GET", f"/configs/{container['Configs'][0]['ConfigID']}")
    apps = json.loads(base64.b64decode(config["Spec"]["Data"]))["apps"]
    issuer = apps["tls"]["automation"]["policies"][0]["issuers"][0]
    server = apps["http"]["servers"]["http"]
    headers = (
        *server.get("expected_underscore_headers", ()),
        *server.get("expected_dot_headers", ()),
    )
    secrets = container.get("Secrets") or ()
    files = {one["File"]["Name"]: StoredFile(one["SecretName"]) for one in secrets}
    count = sum(name.startswith(OWN_CERTIFICATE) for name in files)
    image = spec["Labels"][IMAGE_LABEL]
    return ProxyOptions(
        image=IMAGE if image in _DEFAULT_IMAGES else image,
        ca=issuer.get("ca", LOCAL_CA),
        ca_root=files.get(CA_ROOT, ""),
        ca_account=files.get(CA_ACCOUNT, ""),
        dns=files.get(DNS_SETTINGS, ""),
        email=issuer.get("email", ""),
        certificate=tuple(files[f"{OWN_CERTIFICATE}{number}"] for number in range(count)),
        behind=tuple(server.get("trusted_proxies", {}).get("ranges", ())),
        header=tuple(dict.fromkeys(headers)),
        constraint=tuple(template.get("Placement", {}).get("Constraints") or ()),
    )
