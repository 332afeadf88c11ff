"""Writes the compose file of a `plan`, with only keys that Docker Compose acts on."""

import posixpath
import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from cluster.model.networks.network import ENCRYPTION_OPTION
from stack.compose.yaml_output import write_yaml
from stack.engine.payloads import Json, Network, stack_in
from stack.engine_api.anonymous_volumes import TARGET_LABEL
from stack.engine_api.companions import ROLE_LABEL, ROLES
from stack.engine_api.extensions import routes_of
from stack.engine_api.front_proxies import EXPOSE_LABEL
from stack.engine_api.host_paths import normal_path
from stack.features.migrate.departure import domains
from stack.features.migrate.departure.caddyfile import Logins, caddyfile
from stack.features.migrate.departure.plan import StackPlan, attachments_of
from stack.features.migrate.departure.replicas import Replica
from stack.translate.file_values import for_a_file, user_labels
from stack.translate.json_members import filled, member_at, without_empty
from stack.translate.network_to_compose import membership_entry, network_entry
from stack.translate.object_names import full_image, scoped
from stack.translate.service_to_compose import beyond_the_api, mount_entry, service_entry

BY_HAND: Final = "manual"
"""The profile of the services that ``docker compose up`` must not start."""

_OWN_LABELS: Final = "com.stackyard."
_INLINE_PROFILE: Final = "seccomp={"
_OVERLAY_OPTIONS: Final = "com.docker.network.driver.overlay."
_TRUSTED_INTERFACES: Final = "com.docker.network.bridge.trusted_host_interfaces"
_FIRST_WITH_START_INTERVAL: Final = 25
"""Compose refuses ``start_interval`` on an older engine, where the cluster has ignored it."""


class Chosen(NamedTuple):
    """What only the server can find out. Images and host names are by the names of replicas."""

    images: Mapping[str, str] = {}
    host_names: Mapping[str, str] = {}
    logins: Logins = {}


class Project(NamedTuple):
    """A compose file, and the texts of further files that it names, by their relative paths."""

    compose: Json
    files: Mapping[str, str]


def project_of(plan: StackPlan, chosen: Chosen) -> Project:
    """Return the project of a stack."""
    writer = _Writer(plan, chosen)
    services = {replica.name: writer.service(replica) for replica in plan.replicas}
    if domains.targets_of(plan):
        services |= writer.caddy()
    compose = {"name": plan.stack, "services": services, **filled(writer.sections)}
    return Project(for_a_file(compose), writer.files)


def is_started_by_hand(plan: StackPlan, replica: Replica) -> bool:
    """Whether a service gets the profile `BY_HAND`. A job that another one waits for does not."""
    if replica.life != "job":
        return replica.life in {"scheduled", "stopped"}
    awaiting = (one for one in plan.replicas if one.life in {"serves", "once"})
    return all(replica.full_name not in _dependencies_of(one) for one in awaiting)


def containers_of(plan: StackPlan, replica: Replica) -> int:
    """Return how many containers a service gets. Only one can have a port of the server."""
    return 1 if any(port.published for port in plan.ports_of(replica)) else replica.count


def pull_policy(plan: StackPlan, replica: Replica) -> str:
    """Return the ``pull_policy`` of a service. No registry has an image that a user has pushed."""
    if replica.container["Image"].partition("@")[2] in plan.facts.pushed:
        return "never"
    return str(beyond_the_api(replica.spec).get("pull_policy", "missing"))


def has_start_interval(plan: StackPlan) -> bool:
    """Whether the server's engine knows the ``start_interval`` of health checks."""
    version = plan.facts.node["Description"]["Engine"]["EngineVersion"]
    major = version.partition(".")[0]
    return not major.isdecimal() or int(major) >= _FIRST_WITH_START_INTERVAL


def bridge_options(network: Network) -> dict[str, str]:
    """Return the ``driver_opts`` of a network without those that only the cluster's driver has."""
    left_out = {ENCRYPTION_OPTION, *opening_options(network)}
    return {
        name: value
        for name, value in (member_at(dict(network), "Options") or {}).items()
        if name not in left_out and not name.startswith(_OVERLAY_OPTIONS)
    }


def opening_options(network: Network) -> list[str]:
    """Return the options that the cluster has ignored, and that let other hosts into a bridge."""
    options = (member_at(dict(network), "Options") or {}).items()
    return [k for k, value in options if k == _TRUSTED_INTERFACES or value == "nat-unprotected"]


class _Writer:
    """Collects what the services of one stack refer to."""

    def __init__(self, plan: StackPlan, chosen: Chosen) -> None:
        self._plan = plan
        self._chosen = chosen
        kinds = ("networks", "volumes", "secrets", "configs")
        self.sections: dict[str, Json] = {kind: {} for kind in kinds}
        self.files: dict[str, str] = {}

    def service(self, replica: Replica) -> Json:
        """Return the entry of a service, and declare what it uses in `sections`."""
        entry, _ = service_entry(replica.spec)
        entry.pop("x-stack", None)
        written = entry["image"]
        entry["image"] = self._chosen.images.get(replica.name, written)
        entry["pull_policy"] = pull_policy(self._plan, replica)
        is_renamed = full_image(entry["image"]) != full_image(written.partition("@")[0])
        if is_renamed and entry["pull_policy"] == "always":  # no registry has that name
            entry["pull_policy"] = "missing"
        entry["container_name"] = self._plan.container_name(replica)
        entry["restart"] = _restart(replica)
        entry["hostname"] = self._chosen.host_names.get(replica.name, entry.get("hostname"))
        entry["deploy"] = self._deploy(replica, entry.get("deploy") or {})
        entry["depends_on"] = self._dependencies(replica)
        entry["ports"] = self._ports(replica)
        entry["volumes"] = self._mounts(replica)
        entry["tmpfs"] = [_tmpfs(one) for one in replica.mounts if _has_tmpfs_options(one)]
        entry["security_opt"] = self._security_options(replica, entry.get("security_opt", []))
        entry |= _labels(replica, entry.get("labels") or {})
        entry |= self._networks(replica)
        entry |= self._secrets_and_configs(replica)
        if is_started_by_hand(self._plan, replica):
            entry["profiles"] = [BY_HAND]
        if not has_start_interval(self._plan):
            entry.get("healthcheck", {}).pop("start_interval", None)
        has_no_entrypoint = entry.get("entrypoint") == []
        return without_empty(entry) | ({"entrypoint": []} if has_no_entrypoint else {})

    def caddy(self) -> Json:
        """Add Caddy's files, and return its service by name, unless another project has that."""
        plan = self._plan
        self.files[domains.CADDYFILE] = caddyfile(plan, self._chosen.logins)
        served = (one.replica for one in domains.targets_of(plan) if not one.route.redirect)
        joined = (domains.network_to(plan, replica) for replica in served)
        keys = {self._declare_network(one) if one else self._caddys_network() for one in joined}
        if not domains.is_front(plan):
            names = sorted(self.sections["networks"][key]["name"] for key in keys)
            self.files[domains.GUEST_FILE] = write_yaml(domains.guest_file(plan, names))
            return {}
        own = self._caddys_network()  # the others may be internal
        self.sections["volumes"][own] = {"name": scoped(plan.stack, own)}
        caddy = domains.caddy_replica(plan)
        image = self._chosen.images.get(caddy.name, caddy.container["Image"])
        return {caddy.name: domains.caddy_entry(plan, image, sorted({own, *keys}))}

    def _caddys_network(self) -> str:
        key = domains.own_name(self._plan)
        self.sections["networks"][key] = {"name": scoped(self._plan.stack, key)}
        return key

    def _deploy(self, replica: Replica, of_cluster: Json) -> Json:
        """Return what remains of ``deploy``: the number of containers, resources and labels."""
        resources = of_cluster.get("resources") or {}
        reserved = resources.get("reservations") or {}
        reservations = filled({key: reserved.get(key) for key in ("memory", "devices")})
        deploy = {"resources": filled({**resources, "reservations": reservations})}
        deploy["labels"] = of_cluster.get("labels", {})
        count = containers_of(self._plan, replica)
        return filled({"replicas": count if count > 1 else None, **deploy})

    def _dependencies(self, replica: Replica) -> Json:
        wanted = _dependencies_of(replica)
        is_by_hand = is_started_by_hand(self._plan, replica)
        found = {}
        for other in self._plan.replicas:
            is_own_step = other.full_name == replica.full_name and other.step > 0
            if is_own_step and (not replica.step or other.step < replica.step):
                found[other.name] = {"condition": "service_completed_successfully"}
            elif other.step or other.full_name not in wanted:
                continue
            elif is_by_hand or not is_started_by_hand(self._plan, other):
                found[other.name] = {"condition": "service_started", **wanted[other.full_name]}
        return found

    def _ports(self, replica: Replica) -> list[Json]:
        entries: list[Json] = []
        for port in self._plan.ports_of(replica):
            published = str(port.published) if port.published else ""
            entry = {"target": port.target, "published": published, "protocol": port.protocol}
            entry["mode"] = "host" if port.is_of_host else ""
            entries += (filled({**entry, "host_ip": one}) for one in port.addresses or [""])
        return entries

    def _mounts(self, replica: Replica) -> list[Json]:
        plain = (one for one in replica.mounts if not _has_tmpfs_options(one))
        by_target = {normal_path(one["Target"]): self._mount(one) for one in plain}
        for volume in replica.anonymous:
            target = volume["Labels"][TARGET_LABEL]
            if "source" not in by_target.get(normal_path(target), {}):
                mount = {"Type": "volume", "Source": volume["Name"], "Target": target}
                by_target[normal_path(target)] = self._mount(mount)
        paths = (one for one in self._plan.files_of(replica) if one.kind == "path")
        read_only = [_bind(one.place, one.target) | {"read_only": True} for one in paths]
        return [*by_target.values(), *read_only]

    def _mount(self, mount: Json) -> Json:
        entry = mount_entry(mount)
        storage = self._plan.storage.get(mount.get("Source", ""))
        if mount["Type"] != "volume" or storage is None:
            return entry
        if storage.path:
            below = "" if storage.is_file else member_at(mount, "VolumeOptions.Subpath") or ""
            bind = _bind(posixpath.join(storage.place, below), mount["Target"])
            return bind | filled({"read_only": mount.get("ReadOnly")})
        key = storage.volume.removeprefix(f"{self._plan.stack}_")
        if key in self._plan.storage:  # an external volume has that name
            key = storage.volume
        driver = member_at(mount, "VolumeOptions.DriverConfig") or {}
        definition = filled({"driver": driver.get("Name"), "driver_opts": driver.get("Options")})
        definition |= filled({"labels": user_labels(member_at(mount, "VolumeOptions.Labels"))})
        if storage.kind == "volume":
            definition = {"external": True}
        self.sections["volumes"][key] = {"name": storage.volume, **definition}
        return entry | {"source": key}

    def _networks(self, replica: Replica) -> Json:
        joined = {}
        for network, attachment in self._plan.networks_of(replica):
            aliases = [] if replica.step else self._aliases(replica, attachment)
            own = membership_entry(replica.spec, network["Name"], attachment, aliases)
            joined[self._declare_network(network)] = own or None
        if not joined and not replica.step and routes_of(replica.spec["Labels"]):
            joined[self._caddys_network()] = {"aliases": [replica.full_name]}  # bridge has no names
        if joined:
            return {"networks": joined}
        names = {one["Id"]: one["Name"] for one in self._plan.facts.networks}
        targets = [names.get(one["Target"], one["Target"]) for one in attachments_of(replica.spec)]
        return {"network_mode": targets[0] if targets else "bridge"}

    def _aliases(self, replica: Replica, attachment: Json) -> list[str]:
        """Return the names that the cluster gives a replica, and that Compose would not."""
        names = [replica.short_name, replica.full_name]
        names += [f"tasks.{name}" for name in names]
        names += attachment.get("Aliases") or ()
        if replica.slot > 1:
            names.append(f"{self._plan.stack}-{replica.short_name}-{replica.slot}")
        return [name for name in dict.fromkeys(names) if name != replica.name]

    def _declare_network(self, network: Network) -> str:
        name = network["Name"]
        if stack_in(network) != self._plan.stack:
            self.sections["networks"][name] = {"name": name, "external": True}
            return name
        key = name.removeprefix(f"{self._plan.stack}_")
        entry = network_entry(network, (one.spec for one in self._plan.replicas))
        entry["driver_opts"] = bridge_options(network)
        self.sections["networks"][key] = without_empty({"name": name, **entry})
        return key

    def _secrets_and_configs(self, replica: Replica) -> Json:
        entry: Json = {}
        for file in (one for one in self._plan.files_of(replica) if one.kind != "path"):
            section = self.sections[file.kind]
            key = _key(f"{replica.name}-{posixpath.basename(file.target)}")
            while key in section:
                key += "-x"
            section[key] = {"file": f"./{file.place}"}
            entry.setdefault(file.kind, []).append({"source": key, "target": file.target})
        return entry

    def _security_options(self, replica: Replica, options: list[str]) -> list[str]:
        """Return the options with a seccomp profile in a file, where Compose expects it."""
        found = []
        for option in options:
            if option.startswith(_INLINE_PROFILE):
                place = f"seccomp-{replica.name}.json"
                self.files[place] = option.partition("=")[2]
                found.append(f"seccomp=./{place}")
            else:
                found.append(option)
        return found


def _dependencies_of(replica: Replica) -> Json:
    return dict(beyond_the_api(replica.spec).get("depends_on", {}))


def _restart(replica: Replica) -> str:
    policy = replica.spec["TaskTemplate"].get("RestartPolicy") or {}
    if replica.step or replica.life == "scheduled":
        return "no"
    if policy.get("Condition") == "on-failure":
        attempts = policy.get("MaxAttempts")
        return f"on-failure:{attempts}" if attempts else "on-failure"
    if policy.get("Condition") == "none" or replica.life in {"once", "job"}:
        return "no"
    return "unless-stopped"


def _labels(replica: Replica, labels: Mapping[str, str]) -> Json:
    own = {name: value for name, value in labels.items() if not name.startswith(_OWN_LABELS)}
    role = ROLES.get(replica.spec["Labels"].get(ROLE_LABEL, ""))
    if role is not None and not replica.step:  # as nodes do, since the container has another name
        own = dict.fromkeys(role.labels, "true") | own
    return {"labels": own, "expose": labels.get(EXPOSE_LABEL, "").split()}


def _bind(place: str, target: str) -> Json:
    source = posixpath.normpath(place)
    is_absolute = source.startswith("/")
    return {"type": "bind", "source": source if is_absolute else f"./{source}", "target": target}


def _has_tmpfs_options(mount: Json) -> bool:
    return bool(member_at(mount, "TmpfsOptions.Options"))


def _tmpfs(mount: Json) -> str:
    """Return a mount for the key ``tmpfs``, which alone takes all options."""
    options = mount["TmpfsOptions"]
    words = ["=".join(option) for option in options["Options"]]
    if mount.get("ReadOnly"):
        words.append("ro")
    if options.get("SizeBytes"):
        words.append(f"size={options['SizeBytes']}")
    if options.get("Mode"):
        words.append(f"mode={options['Mode']:o}")
    return f"{mount['Target']}:{','.join(words)}"


def _key(wanted: str) -> str:
    """Return a text with only the characters that Compose allows in the key of an object."""
    return re.sub(r"[^a-zA-Z0-9._-]", "-", wanted)
