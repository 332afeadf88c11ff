"""Says where a node serves pushed images to its engine, and whether the engine may pull there.

That registry speaks plain HTTP. From 29.10 on, an engine that has any ``insecure-registries`` no
longer counts loopback among them (moby/moby#53868). The installation and the doctor report that.
"""

from ipaddress import ip_address, ip_network
from typing import Final

from cluster.model.spec_struct import Json

HOST: Final = "127.0.0.1"
PORT: Final = 2374
"""The preferred port: the engine's names of images contain it. Any free one works as well."""

DISTRUST: Final = (
    "the Docker Engine may refuse the images that Stackyard builds or pushes,"
    f" as its insecure registries lack {HOST}"
)
DISTRUST_REMEDY: Final = (
    'add "127.0.0.0/8" to "insecure-registries" in /etc/docker/daemon.json and run'
    " 'systemctl reload docker'; if dockerd runs with --insecure-registry, add it there instead"
)


def is_distrusted(info: Json) -> bool:
    """Whether an engine's ``/info`` says that it demands TLS of the node's registry."""
    config = info.get("RegistryConfig")
    if not config:
        return False
    if entry := (config.get("IndexConfigs") or {}).get(f"{HOST}:{PORT}"):
        return bool(entry.get("Secure"))
    ranges = config.get("InsecureRegistryCIDRs") or ()
    return not any(ip_address(HOST) in ip_network(cidr, strict=False) for cidr in ranges)
