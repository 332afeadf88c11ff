"""Makes the facts of a project that Compose runs exactly as its file says."""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from stack.compose.types import Compose, Service
from stack.engine_api.project_files import Entry
from stack.features.migrate.containers import Container, Mounted, Settings, port_text
from stack.features.migrate.facts import Facts, PathFacts
from stack.features.migrate.path_decision import with_decision
from stack.project_files.content import Content, Limits
from stack.project_files.uses import uses_in
from stack.translate.object_names import full_name
from tests.unit.stack.project import load_texts

CREATED_AT = "2026-01-10T12:00:00.5Z"
ANONYMOUS = "a" * 64


def running(text: str, paths: Mapping[str, PathFacts] = {}) -> Facts:
    """The IDs of the containers are such as "web-1". Paths are directories with data by default."""
    compose = load_texts(text).compose
    containers = []
    settings = {}
    for service in compose.services:
        for number in range(1, (service.deploy.replicas or 1) + 1):
            container = _container(compose, service, number)
            containers.append(container)
            settings[container.id] = _settings(service)
    known = {use.local: PathFacts(kind="directory") for use in uses_in(compose)}
    known.update({f"/srv/shop/{path}": found for path, found in paths.items()})
    facts = Facts(
        compose=compose,
        directory="/srv/shop",
        containers=tuple(containers),
        settings=settings,
        paths=known,
    )
    return with_decision(facts, _Disk(known), "h1")


def with_container(facts: Facts, container_id: str, **members: object) -> Facts:
    changed = (
        replace(one, **members) if one.id == container_id else one for one in facts.containers
    )
    return replace(facts, containers=tuple(changed))


def with_settings(facts: Facts, container_id: str, **members: object) -> Facts:
    changed = replace(facts.settings.get(container_id, Settings()), **members)
    return replace(facts, settings={**facts.settings, container_id: changed})


def volume(name: str, target: str) -> Mounted:
    return Mounted(is_volume=True, source=name, target=target, is_written=True)


def _container(compose: Compose, service: Service, number: int) -> Container:
    mounts = []
    for mount in service.mounts:
        source = mount.source or ANONYMOUS
        if mount.source in compose.volumes:
            source = full_name(compose.name, compose.volumes[mount.source])
        mounted = volume(source, mount.target)
        mounts.append(
            replace(mounted, is_volume=mount.type == "volume", is_written=not mount.read_only)
        )
    return Container(
        id=f"{service.name}-{number}",
        name=f"shop-{service.name}-{number}",
        service=service.name,
        number=number,
        created_at=CREATED_AT,
        image_id=f"image-of-{service.name}",
        mounts=tuple(mounts),
        networks={
            full_name(compose.name, compose.networks[one.name]): {"DriverOpts": one.driver_opts}
            for one in service.networks
        },
    )


def _settings(service: Service) -> Settings:
    ports = (
        port_text(one.host_ip, str(one.published), f"{one.target}/tcp") for one in service.ports
    )
    return Settings(
        image=service.image,
        environment=service.environment,
        command=service.command,
        ports=frozenset(ports),
        extra_hosts=frozenset(service.extra_hosts),
    )


class _Disk:
    """Has the smallest files that fit the facts of each path."""

    deployer = (0, 0)

    def __init__(self, paths: Mapping[str, PathFacts]) -> None:
        self._paths = paths

    def kind(self, path: str) -> str:
        kind = self._paths[path].kind
        return {"text": "file", "binary": "file", "empty": "directory"}.get(kind, kind)

    def untrusted_link(self, _path: str, _written: object) -> str:
        return ""

    def exceeds(self, _path: str, _without: Collection[str], _limits: Limits) -> bool:
        return False

    def read(
        self, path: str, _without: Collection[str], limits: Limits, _written: object
    ) -> Content:
        found = self._paths[path]
        if limits.only_tracked and found.in_git != "same":
            return Content()
        entries = [Entry(path, "", self.kind(path), b"\0" if found.kind == "binary" else b"")]
        if found.kind == "directory":
            entries.append(Entry(path, "file", "file"))
        return Content(entries=tuple(entries))

    def has_untracked(self, path: str, _without: Collection[str], _since_ns: int = 0) -> bool:
        return self._paths[path].kind != "empty" and self._paths[path].in_git != "same"

    def ignore_rules(self, _path: str, _names: Collection[str]) -> dict[str, str]:
        return {}
