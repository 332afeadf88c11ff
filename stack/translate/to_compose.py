"""Translates the objects of a stack in a cluster back to a compose file; see `stack_spec`.

Settings that the file cannot express are reported, never dropped silently.
Secrets do not show their contents and become external; configs become files beside the compose
file.  A ``$`` in a value is escaped.
"""

import base64
import contextlib
from collections.abc import Collection, Iterable, Mapping

import msgspec

from stack.compose.volume_keys import keys_of_labels, keys_of_policy
from stack.engine.payloads import Json, Named, Network, mounts_of
from stack.engine_api.backup_policy import DEFAULTS_LABEL, BackupPolicy, defaults_in
from stack.engine_api.host_paths import normal_path, same_paths_in
from stack.engine_api.project_files import TARGETS, shown_path
from stack.engine_api.well_known import NAMESPACE_LABEL
from stack.translate.braces import as_written, with_changed_values
from stack.translate.declared_networks import as_declared
from stack.translate.file_values import for_a_file, user_labels
from stack.translate.json_members import filled, without_empty
from stack.translate.network_to_compose import membership_entry, network_entry
from stack.translate.service_to_compose import beyond_the_api, mount_entry, service_entry

_DEFAULT_FILE_MODE = 0o444


class Imported(msgspec.Struct, frozen=True):
    """A compose file, files that it needs beside it, and what it does not say."""

    compose: Json
    files: Mapping[str, bytes]
    notes: tuple[str, ...]


def to_compose(
    stack: str, specs: Iterable[Json], networks: Iterable[Network], configs: Mapping[str, Named]
) -> Imported:
    """Write a stack as a compose file.

    `stack` is "" for services that belong to none. `networks` and `configs` are all of the cluster,
    the latter by name and with their data.
    """
    specs = list(specs)
    labels = (spec["Labels"] for spec in specs if DEFAULTS_LABEL in (spec.get("Labels") or ()))
    defaults = defaults_in(next(labels, None))
    declared = {network["Id"]: network for network in as_declared(networks, specs)}
    writer = _Writer(stack, specs, declared, configs, defaults)
    services = {
        writer.key(spec["Name"]): writer.service(with_changed_values(spec, as_written))
        for spec in sorted(specs, key=lambda spec: str(spec["Name"]))
    }
    for name, entry in services.items():
        writer.rename_dependencies(name, entry, services)
    if writer.paths:
        writer.notes.append(
            "mounted files cannot be read from a cluster: copy them from the project before you"
            f" deploy this file: {', '.join(sorted(writer.paths))}"
        )
    compose: Json = {"name": stack} if stack else {}
    if keys := keys_of_policy(defaults, BackupPolicy()):
        compose["x-stack"] = {"volumes": keys}
    compose["services"] = services
    compose |= filled(writer.sections)
    return Imported(for_a_file(compose), writer.files, tuple(writer.notes))


class _Writer:
    """Collects what the services of one stack refer to."""

    def __init__(
        self,
        stack: str,
        specs: Collection[Json],
        networks: Mapping[str, Network],
        configs: Mapping[str, Named],
        defaults: BackupPolicy,
    ) -> None:
        self._defaults = defaults
        self._stack = stack
        self._specs = specs
        self._networks = networks
        self._known_configs = configs
        kinds = ("networks", "secrets", "configs", "volumes")
        self.sections: dict[str, Json] = {kind: {} for kind in kinds}
        self.files: dict[str, bytes] = {}
        self.notes: list[str] = []
        self.paths: set[str] = set()  # of the project

    def key(self, name: str) -> str:
        """The name that a file gives to an object of the stack."""
        return name.removeprefix(f"{self._stack}_") if self._stack else name

    def service(self, spec: Json) -> Json:
        """Return the entry of a service, and declare the objects that it uses in `sections`."""
        name = self.key(spec["Name"])
        entry, notes = service_entry(spec)
        self.notes += (f"services.{name}: {note}" for note in notes)
        container = spec["TaskTemplate"]["ContainerSpec"]
        networks = self._joined(spec)
        entry["network_mode" if isinstance(networks, str) else "networks"] = networks
        for kind in ("Secret", "Config"):
            files = (one for one in container.get(f"{kind}s") or () if not _is_archive(one))
            references = [self._reference(kind, one) for one in files]
            if references:
                entry[f"{kind.lower()}s"] = references
        if mounts := self._mounts(spec):
            entry["volumes"] = mounts
        return entry

    def rename_dependencies(self, name: str, entry: Json, services: Collection[str]) -> None:
        """Give the services that an entry depends on their names in the file."""
        for other, how in entry.pop("depends_on", {}).items():
            if self.key(other) in services:
                dependency = {"condition": "service_started", **how}
                entry.setdefault("depends_on", {})[self.key(other)] = dependency
            else:
                self.notes.append(f"services.{name}: depends on {other}, which is not in the file")

    def _mounts(self, spec: Json) -> list[Json]:
        """The ``volumes`` of a service, with paths of the project as the bind mounts they were."""
        settings = beyond_the_api(spec).get("container", {})
        paths = {fill["volume"]: fill["path"] for fill in settings.get("volume_fills", ())}
        mounts = []
        for mount in mounts_of(spec):
            if mount.get("Source") in paths:
                mounts.append(self._kept_path(mount, paths[mount["Source"]]))
            else:
                mounts.append(self._mount(mount, spec))
        for file in settings.get("project_files", ()):
            entry = self._path(file["path"], file.get("subpath", ""), file["target"])
            mounts.append(entry | {"read_only": True})
        return mounts

    def _joined(self, spec: Json) -> Json | str:
        """The ``networks`` of a service, or else its ``network_mode``."""
        joined: Json = {}
        for attachment in spec["TaskTemplate"].get("Networks") or spec.get("Networks") or ():
            target = attachment["Target"]
            network = self._networks.get(target)
            name = network["Name"] if network else target
            if name in ("host", "none"):
                return str(name)
            key = self._declare_network(name, network)
            own = (self.key(spec["Name"]), spec["Name"])
            aliases = [one for one in attachment.get("Aliases") or () if one not in own]
            joined[key] = membership_entry(spec, name, attachment, aliases) or None
        return joined or "bridge"  # else the file would mean the stack's default network

    def _declare_network(self, name: str, network: Network | None) -> str:
        """Add a network to `sections`, as external unless it is the stack's; return its key."""
        labels = (network or {}).get("Labels") or {}
        if network is None or labels.get(NAMESPACE_LABEL) != self._stack or not self._stack:
            self.sections["networks"][name] = {"external": True}
            return name
        key = self.key(name)
        entry = network_entry(network, self._specs)
        if key == name:
            entry["name"] = name
        if network.get("Driver") not in ("", "overlay", None):
            entry["driver"] = network["Driver"]
        self.sections["networks"][key] = entry or None
        return key

    def _reference(self, kind: str, reference: Json) -> Json:
        """Return a service's entry for a secret or config, and declare that object."""
        name = reference[f"{kind}Name"]
        key = self.key(name)
        if kind == "Secret":
            self.sections["secrets"][key] = {"external": True, "name": name}
        else:
            self._declare_config(key, name)
        target = reference.get("File") or {}
        entry: Json = {"source": key, "target": target.get("Name", key)}
        for member, word in (("UID", "uid"), ("GID", "gid")):
            if target.get(member) not in (None, "", "0"):
                entry[word] = target[member]
        if target.get("Mode") not in (None, _DEFAULT_FILE_MODE):
            entry["mode"] = target["Mode"]
        return entry

    def _declare_config(self, key: str, name: str) -> None:
        """Add a config to `sections` and its content to `files`; without content it is external."""
        config = self._known_configs.get(name)
        spec = config["Spec"] if config else {}
        data = spec.get("Data")
        if data is None:
            self.sections["configs"][key] = {"external": True, "name": name}
            return
        path = f"configs/{name}"
        self.files[path] = base64.b64decode(data)
        self.sections["configs"][key] = without_empty(
            {
                "file": f"./{path}",
                "name": name if key == name or not self._stack else None,
                "template_driver": (spec.get("Templating") or {}).get("Name"),
                "labels": user_labels(spec.get("Labels")),
            }
        )

    def _kept_path(self, mount: Json, path: str) -> Json:
        """The mount of a volume that stands for a path; a file lies in it under its own name."""
        options = mount.get("VolumeOptions") or {}
        is_file = mount["Source"].startswith(f"{self._stack}_file-")
        entry = self._path(path, "" if is_file else options.get("Subpath", ""), mount["Target"])
        keys = keys_of_labels(options.get("Labels") or {}, self._defaults)
        return entry | without_empty({"read_only": mount.get("ReadOnly") or None, "x-stack": keys})

    def _path(self, path: str, below: str, target: str) -> Json:
        """Return the bind mount of a path of the project, and add the path to `paths`."""
        self.paths.add(shown_path(path))
        source = shown_path(f"{path}/{below}".rstrip("/"))
        return {"type": "bind", "source": source, "target": target}

    def _mount(self, mount: Json, spec: Json) -> Json:
        """Return the entry of a mount, and add its named volume to `sections`."""
        entry = mount_entry(mount)
        with contextlib.suppress(msgspec.DecodeError):  # a stored label may be invalid
            is_same = normal_path(mount.get("Source", "")) in same_paths_in(spec.get("Labels"))
            if is_same and mount["Type"] == "bind":
                entry["x-stack"] = {"same_on_all_nodes": True}
        if mount["Type"] == "volume" and "source" in entry:
            name = entry["source"]
            key = self.key(name)
            entry["source"] = key
            options = mount.get("VolumeOptions") or {}
            driver = options.get("DriverConfig") or {}
            volume = without_empty(
                {
                    "name": name if key == name else None,
                    "driver": driver.get("Name"),
                    "driver_opts": driver.get("Options"),
                }
            )
            if self._stack and not driver and NAMESPACE_LABEL not in (options.get("Labels") or {}):
                volume = {"external": True, "name": name}
            volume |= without_empty(
                {"x-stack": keys_of_labels(options.get("Labels") or {}, self._defaults)}
            )
            if labels := user_labels(options.get("Labels")):
                entry.setdefault("volume", {})["labels"] = labels
            self.sections["volumes"][key] = volume or None
        return entry


def _is_archive(reference: Json) -> bool:
    return str((reference.get("File") or {}).get("Name", "")).startswith(TARGETS)
