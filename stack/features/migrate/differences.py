"""Compares a container of Compose with its service in the compose files, for `obstacles`.

They differ if the files were edited since, or if a variable came from a shell. No value of a
variable or of a driver's option, and no command, is ever part of the result.
"""

import posixpath
from collections.abc import Iterator, Mapping

from stack.compose.types import Compose, FileObject, Mount, Port, Service
from stack.engine_api.host_paths import normal_path
from stack.engine_api.well_known import PREDEFINED_NETWORKS
from stack.features.migrate.containers import Container, Settings, port_text
from stack.features.migrate.facts import Facts
from stack.translate.object_names import full_image, full_name


def differences(facts: Facts, service: Service, container: Container) -> Iterator[str]:
    """Yield what a container has otherwise than the files say, such as "the variable KEY"."""
    running = facts.settings[container.id]
    image = facts.settings.get(container.image_id, Settings())
    if container.id in facts.without_image:
        image = running  # whatever the files do not say may have come from the image
    wanted = {**image.environment, **service.environment}
    for name in sorted(wanted.keys() | running.environment.keys()):
        # Compose takes a variable of the image away if the file names it without a value.
        is_taken_away = name not in running.environment and name not in service.environment
        if wanted.get(name) != running.environment.get(name) and not is_taken_away:
            yield f"the variable {name}"
    is_built = service.image in facts.compose.built_images
    if not is_built and full_image(service.image) != full_image(running.image):
        yield f"the image ({running.image} runs)"
    if _is_other_command(service.entrypoint, running.entrypoint, image.entrypoint):
        yield "the entrypoint"
    if _is_other_command(service.command, running.command, image.command):
        yield "the command"
    if (service.user or image.user) != running.user:
        yield "the user"
    yield from _other_texts(service, running)
    yield from (f"the content of {path}" for path in facts.other_files.get(container.id, ()))
    if not service.network_mode and set(map(_port_text, service.ports)) != running.ports:
        yield "the published ports"
    yield from _other_mounts(facts.compose, service, container)
    joined = {
        full_name(facts.compose.name, facts.compose.networks[one.name]) for one in service.networks
    }
    for name in sorted(container.networks.keys() - joined - PREDEFINED_NETWORKS.keys()):
        yield f"the network {name}"
    yield from _other_volume_options(facts, service)
    yield from _other_network_options(facts, service, container)


def file_targets(compose: Compose, service: Service) -> dict[str, FileObject]:
    """Return the secrets and configs of a service, by the paths at which Compose puts them."""
    found = {}
    for one in service.secrets:
        found[posixpath.join("/run/secrets", one.target or one.source)] = compose.secrets[
            one.source
        ]
    for one in service.configs:
        found[posixpath.join("/", one.target or one.source)] = compose.configs[one.source]
    return {normal_path(target): file for target, file in found.items()}


def _other_texts(service: Service, running: Settings) -> Iterator[str]:
    """Yield the further settings that the files have, and in which a variable may stand."""
    if service.working_dir and normal_path(service.working_dir) != normal_path(running.working_dir):
        yield "the working directory"
    if service.hostname and "{{" not in service.hostname and service.hostname != running.hostname:
        yield "the hostname"
    test = service.healthcheck.test if service.healthcheck else ()
    if test and test != running.health_test:
        yield "the health check"
    for name, value in service.labels.items():
        if running.labels.get(name) != value:
            yield f"the label {name}"
    for name in sorted({name for name, _ in running.extra_hosts ^ set(service.extra_hosts)}):
        yield f"the address of {name} in extra_hosts"


def _is_other_command(
    in_file: tuple[str, ...], running: tuple[str, ...], of_image: tuple[str, ...]
) -> bool:
    """Whether a command or entrypoint differs. Without one in the file, it may be missing."""
    if any(in_file):
        return in_file != running
    return any(running) and running != of_image


def _port_text(port: Port) -> str:
    published = str(port.published)
    if port.published_end:
        published += f"-{port.published_end}"
    return port_text(port.host_ip, published, f"{port.target}/{port.protocol}")


def _other_mounts(compose: Compose, service: Service, container: Container) -> Iterator[str]:
    named = (one for one in service.mounts if one.source and one.type in {"bind", "volume"})
    wanted = {normal_path(one.target): _source_of(compose, one) for one in named}
    running = {one.target: one for one in container.mounts}
    for target in sorted((wanted.keys() | running.keys()) - file_targets(compose, service).keys()):
        mounted = running.get(target)
        if mounted is None:
            yield f"the mount at {target} (it has none)"
        elif mounted.is_anonymous:
            if target in wanted and wanted[target] != mounted.source:
                yield f"the mount at {target} (its data is in an anonymous volume)"
        elif wanted.get(target) != mounted.source:
            yield f"the mount at {target} (it has {mounted.source})"


def _other_volume_options(facts: Facts, service: Service) -> Iterator[str]:
    """Yield the options in which a volume on another node would differ from the server's."""
    keys = (one.source for one in service.mounts if one.type == "volume" and one.source)
    for volume in (facts.compose.volumes[key] for key in dict.fromkeys(keys)):
        driver = facts.volume_drivers.get(full_name(facts.compose.name, volume))
        if driver is None or volume.external:
            continue
        named = volume.driver or "local"
        if driver.name not in {named, f"{named}:latest"}:
            yield f"volumes.{volume.key}.driver (it has {driver.name})"
        elif driver.name == "local" or driver.options:  # a plugin may keep its options to itself
            wanted = _with_normal_device(volume.driver_opts or {})
            present = _with_normal_device(driver.options)
            for name in sorted({name for name, _ in wanted.items() ^ present.items()}):
                yield f"volumes.{volume.key}.driver_opts.{name}"


def _with_normal_device(options: Mapping[str, str]) -> Mapping[str, str]:
    device = options.get("device", "")
    return {**options, "device": normal_path(device)} if device.startswith("/") else options


def _other_network_options(facts: Facts, service: Service, container: Container) -> Iterator[str]:
    """Yield the options of the files that do not apply. The engine adds others of its own."""
    for joined in service.networks:
        network = facts.compose.networks[joined.name]
        name = full_name(facts.compose.name, network)
        driver = facts.network_drivers.get(name)
        if driver is not None and not network.external:
            for option in _lacking(network.driver_opts, driver.options):
                yield f"networks.{network.key}.driver_opts.{option}"
        endpoint = container.networks.get(name, {})
        for option in _lacking(joined.driver_opts, endpoint.get("DriverOpts") or {}):
            yield f"services.{service.name}.networks.{joined.name}.driver_opts.{option}"


def _lacking(wanted: Mapping[str, str] | None, present: Mapping[str, str]) -> list[str]:
    return sorted(name for name, value in (wanted or {}).items() if present.get(name) != value)


def _source_of(compose: Compose, mount: Mount) -> str:
    if mount.type == "bind":
        return normal_path(mount.source)
    return full_name(compose.name, compose.volumes[mount.source])
