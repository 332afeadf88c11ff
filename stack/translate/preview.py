"""Rewrites a resolved project so that a preview of it shares nothing with the project's stacks.

A preview is a short-lived stack for a branch. The rewriting works on the tree, before the model and
the builds are read from it, so every later step sees the same project and still knows its lines.
`preview_images` and `preview_domains` rename those two kinds of things, and `preview_obstacles`
finds what cannot be separated. `stack.console.preview` calls them all.
"""

import re
from collections import defaultdict
from typing import Final, NamedTuple

from stack.compose.own_keys import VOLUME_KEYS
from stack.compose.top_level_keys import looks_like_defaults
from stack.compose.tree import Mapping, Node
from stack.engine_api.well_known import SCRATCH, SHARED
from stack.engine_api.wording import name_some
from stack.translate.object_names import scoped

_NAMED_KINDS: Final = ("volumes", "networks", "secrets", "configs")
_ADDRESS_KEYS: Final = ("ipv4_address", "ipv6_address", "link_local_ips", "mac_address")
_RESERVED_KEYS: Final = ("cpus", "memory", "generic_resources")
_DUMP_KEYS: Final = ("dump", "restore")
_BACKUP_KEYS: Final = tuple(key for key in VOLUME_KEYS if key not in (SCRATCH, SHARED, *_DUMP_KEYS))
_SINGLE_MODES: Final = {"global": "replicated", "global-job": "replicated-job"}

_PROXY_LABEL: Final = r"(?i)traefik\..*|caddy(?:_[0-9]+)?(?:\..*)?"
"""The labels from which Traefik and caddy-docker-proxy take their routes."""

_MOST_NAMED: Final = 6
"""A line about the changes names so many things, and counts the others."""


class Changes:
    """Collects what a preview has differently from its files, to say it in a few lines."""

    def __init__(self) -> None:
        self._things: dict[str, dict[str, None]] = defaultdict(dict)

    def add(self, change: str, thing: str) -> None:
        """Record a `change`, such as "no backups of", and one thing that it applies to."""
        self._things[change][thing] = None

    def lines(self) -> list[str]:
        """Return one line for each kind of change."""
        changes = self._things.items()
        return [f"{change} {name_some(things, _MOST_NAMED)}" for change, things in changes]


class _Service(NamedTuple):
    """The name of the service that is being rewritten, and where its changes are recorded."""

    name: str
    changes: Changes


def separated(root: Mapping, stack: str, changes: Changes) -> Mapping:
    """Return a project without the settings that would collide or compete with other stacks."""
    for kind in _NAMED_KINDS:
        root = _with_own_names(root, kind, stack, changes)
    root = root.change_maps("networks", lambda networks: _without_subnets(networks, changes))
    if looks_like_defaults(root.below("x-stack").get("volumes")):
        changes.add("no backups of", "the stack")
        root = root.change_maps("x-stack", lambda keys: keys.without("volumes"))
    root = root.change_maps("volumes", lambda volumes: _without_backups(volumes, changes))
    return root.change_services(lambda name, one: _service(one, _Service(name, changes)))


def _with_own_names(root: Mapping, kind: str, stack: str, changes: Changes) -> Mapping:
    """Give objects the stack's prefix; keys that have the same fixed name still share an object."""
    own_names: dict[str, str] = {}

    def renamed(key: str, declared: Node) -> Node:
        name = declared.text_at("name")
        is_external = declared.text_at("external") == "true"
        if not isinstance(declared, Mapping) or is_external or name == scoped(stack, key):
            return declared
        own_name = own_names.setdefault(name, scoped(stack, key))
        changes.add("its own", f"{own_name} for {name}")
        return declared.with_values({"name": own_name})

    for key, entry in root.entries_at(kind).items():
        if entry.value.text_at("name") == scoped(stack, key):
            own_names[scoped(stack, key)] = scoped(stack, key)
    return root.change_maps(kind, lambda section: section.map_values(renamed))


def _without_subnets(networks: Mapping, changes: Changes) -> Mapping:
    for key, entry in networks.entries.items():
        if entry.value.below("ipam").items_at("config"):
            changes.add("no fixed addresses for", f"the network {key}")
    return networks.change_maps("*.ipam", lambda ipam: ipam.without("config"))


def _without_backups(volumes: Mapping, changes: Changes) -> Mapping:
    return volumes.map_values(lambda key, volume: _without_backup_keys(volume, key, changes))


def _without_backup_keys(volume: Node, shown: str, changes: Changes) -> Node:
    """Turn backups and failover off for a volume, or for the mount of a path.

    The commands for dumps stay, since ``--data-from`` may have to restore a dump.
    """
    if volume.entries_at("x-stack").keys().isdisjoint((*_BACKUP_KEYS, *_DUMP_KEYS)):
        return volume
    changes.add("no backups of", shown)
    return volume.change_maps(
        "x-stack", lambda keys: keys.without(*_BACKUP_KEYS).with_values({"backups": 0})
    )


def _service(service: Mapping, about: _Service) -> Mapping:
    def without_backups(mount: Mapping) -> Node:
        shown = f"{mount.text_at('target')} in {about.name}"
        return _without_backup_keys(mount, shown, about.changes)

    service = _without_ports(service, about)
    service = _without_addresses(service, about)
    service = _without_proxy_labels(service, about)
    service = _with_one_replica(service, about)
    service = _without_reservations(service, about)
    service = _without_schedule(service, about)
    service = service.change_maps("volumes.*", without_backups)
    return service.change_maps("pre_start.*.volumes.*", without_backups)


def _without_ports(service: Mapping, about: _Service) -> Mapping:
    """Remove the published ports, and expose their targets, where a domain finds its port."""
    ports = service.items_at("ports")
    if not ports:
        return service
    about.changes.add("no published ports for", about.name)
    targets = [one.text_at("target") for one in ports if one.text_at("protocol") in ("", "tcp")]
    exposed = dict.fromkeys((*service.texts_at("expose"), *targets))
    # The empty list still marks the service as a server, which is restarted when it exits.
    return service.with_values({"ports": [], "expose": list(exposed)})


def _without_addresses(service: Mapping, about: _Service) -> Mapping:
    for joined in service.entries_at("networks").values():
        if any(joined.value.get(key) for key in _ADDRESS_KEYS):
            about.changes.add("no fixed addresses for", about.name)
    return service.change_maps("networks.*", lambda joined: joined.without(*_ADDRESS_KEYS))


def _without_proxy_labels(service: Mapping, about: _Service) -> Mapping:
    """Remove the labels with which another proxy would send production's requests here."""

    def without_routes(labels: Mapping) -> Mapping:
        routes = [name for name in labels.entries if re.fullmatch(_PROXY_LABEL, name.strip())]
        if not routes:
            return labels
        about.changes.add("no labels for Traefik or Caddy on", about.name)
        kept = labels.without(*routes)
        if any(name.strip().lower().startswith("traefik.") for name in routes):
            return kept.with_values({"traefik.enable": "false"})  # or it makes a default route
        return kept

    service = service.change_maps("labels", without_routes)
    return service.change_maps("deploy.labels", without_routes)


def _with_one_replica(service: Mapping, about: _Service) -> Mapping:
    """Reduce a service to one task. An invalid number stays, so that the loader reports it."""
    deploy = service.below("deploy")
    count = deploy.text_at("replicas") or service.text_at("scale")
    mode = deploy.text_at("mode")
    if mode in _SINGLE_MODES and not count:
        about.changes.add("one replica of", about.name)
        return _with_deploy_keys(service, mode=_SINGLE_MODES[mode], replicas=1)
    if count.isdecimal() and count.lstrip("0") not in ("", "1"):
        about.changes.add("one replica of", about.name)
        if deploy.text_at("replicas"):
            return _with_deploy_keys(service, replicas=1)
        return service.with_values({"scale": 1})
    return service


def _without_reservations(service: Mapping, about: _Service) -> Mapping:
    """Remove what the scheduler would set aside, and so could not give to production's tasks."""
    reserved = service.below("deploy").below("resources").entries_at("reservations")
    if reserved.keys().isdisjoint(_RESERVED_KEYS) and "mem_reservation" not in service.entries:
        return service
    about.changes.add("no reservations for", about.name)
    return service.without("mem_reservation").change_maps("deploy.resources", _with_only_devices)


def _with_only_devices(resources: Mapping) -> Mapping:
    """Remove the reservations except for `devices`, which give access to GPUs and reserve none."""
    kept = resources.below("reservations").without(*_RESERVED_KEYS)
    if kept.entries:
        return resources.with_values({"reservations": kept})
    return resources.without("reservations")


def _without_schedule(service: Mapping, about: _Service) -> Mapping:
    """Leave a scheduled service without tasks; it stays in the stack for ``stack run``."""
    if "schedule" not in service.entries_at("x-stack"):
        return service
    about.changes.add("no scheduled runs of", about.name)
    service = service.change_maps("x-stack", lambda keys: keys.without("schedule", "time_limit"))
    return _with_deploy_keys(service, mode="replicated", replicas=0)


def _with_deploy_keys(service: Mapping, **values: object) -> Mapping:
    deploy = service.map_at("deploy") or Mapping({}, service.mark)
    return service.without("scale").with_values({"deploy": deploy.with_values(values)})
