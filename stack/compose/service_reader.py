"""Reads the services of compose files into the typed model."""

import contextlib
import re
from collections.abc import Callable, Iterator
from collections.abc import Mapping as AbstractMapping

import msgspec
from msgspec.structs import replace

from stack.compose.deploy_reader import read_deploy
from stack.compose.http_routes import read_http
from stack.compose.keys import ROOT, STEP
from stack.compose.merge import finish, merge_values
from stack.compose.own_keys import SAME, SERVICE_KEYS
from stack.compose.quantities import size_bytes
from stack.compose.reader import ANY_INTEGER, Reader
from stack.compose.shell_words import has_operators
from stack.compose.tree import Mapping, Mark, Notice, Scalar, fail
from stack.compose.typed_forms import schedule_doubt
from stack.compose.types import (
    CredentialSpec,
    FileReference,
    Healthcheck,
    Logging,
    Mount,
    Port,
    PreStart,
    Service,
    ServiceNetwork,
    Ulimit,
)
from stack.compose.volume_keys import mounted_path, volume_notices
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.durations import duration_ns
from stack.engine_api.extensions import (
    BlockIo,
    ContainerExtensions,
    Dependency,
    Device,
    DeviceRate,
    DeviceRequest,
    DeviceWeight,
    Hook,
    NetworkExtensions,
)
from stack.engine_api.well_known import NO_ENTRYPOINT
from stack.errors import ComposeError


class LoadContext(msgspec.Struct, frozen=True):
    """What the readers need besides the tree."""

    environment: AbstractMapping[str, str]
    read_file: Callable[[str], bytes | None]
    notice: Callable[[Notice], None]  # called with each warning
    directory: str  # the project's
    volume_defaults: BackupPolicy = BackupPolicy()


def read_service(name: str, reader: Reader, context: LoadContext) -> Service:
    """Read and check a service.

    Raises:
        ComposeError: a value of the wrong kind or without meaning, or no image.
    """
    image = reader.string("image")
    if not image:
        raise fail(reader.node.mark, reader.path, "has no image")
    if reader.string("network_mode").startswith(("service:", "container:")):
        mode = reader.string("network_mode")
        problem = f"{mode!r} is not supported: the other container may be on another node"
        raise reader.fail("network_mode", problem)
    hosts = (text.partition("=") for text in reader.strings("extra_hosts"))
    links = (text.partition(":") for text in reader.strings("links"))
    credentials = reader.below("credential_spec")
    logging = reader.below("logging")
    # Our own part of a service; Docker's clients know nothing of it.
    own = reader.below("x-stack").only(*SERVICE_KEYS)
    schedule = own.schedule("schedule").strip()
    if doubt := schedule_doubt(schedule):
        context.notice(own.notice("schedule", doubt, harmless=True))
    return reader.read(
        Service,
        ANY_INTEGER,
        name=name,
        command=_command(reader, context),
        entrypoint=_entrypoint(reader, context),
        healthcheck=_healthcheck(reader.below("healthcheck"), context),
        ports=tuple(_port(mark, item) for mark, item in reader.maps("ports")),
        mounts=(
            *(_mount(mark, item, context) for mark, item in reader.maps("volumes")),
            *_tmpfs_mounts(reader),
        ),
        networks=tuple(
            item.read(ServiceNetwork, name=key, settings=item.read(NetworkExtensions, ANY_INTEGER))
            for key, item in reader.below("networks").children()
        ),
        deploy=read_deploy(reader, context.notice),
        configs=_file_references(reader, "configs"),
        secrets=_file_references(reader, "secrets"),
        credential_spec=credentials.read(CredentialSpec) if credentials.is_given else None,
        depends_on={
            key: one.read(Dependency) for key, one in reader.below("depends_on").children()
        },
        post_start=_hooks(reader, "post_start", context),
        pre_start=_steps(name, reader, context),
        pre_stop=_hooks(reader, "pre_stop", context),
        http=read_http(reader, context.notice),
        early_checks=own.boolean("early_checks") is not False,
        pre_deploy=bool(own.boolean("pre_deploy")),
        schedule=schedule,
        time_limit_ns=own.parsed("time_limit", duration_ns, 0),
        links={alias or linked: linked for linked, _, alias in links},
        expose=tuple(reader.strings("expose")),
        extra_hosts=tuple((host, address) for host, _, address in hosts),
        ulimits=_ulimits(reader.below("ulimits")),
        logging=logging.read(Logging) if logging.is_given else None,
        container=_container(reader),
    )


def _command(reader: Reader, context: LoadContext) -> tuple[str, ...]:
    """Read ``command``. The engine drops the image's command only for another entrypoint."""
    words = _words(reader, "command", context)
    if reader.has("command") and not words and not reader.words("entrypoint"):
        problem = (
            "an empty value keeps the image's command, as in Docker Compose: "
            "to drop that, name the program in entrypoint"
        )
        context.notice(reader.notice("command", problem, in_deploy=False))
    return words


def _entrypoint(reader: Reader, context: LoadContext) -> tuple[str, ...]:
    if not reader.has("entrypoint"):
        return ()
    return _words(reader, "entrypoint", context) or NO_ENTRYPOINT


def _words(reader: Reader, key: str, context: LoadContext) -> tuple[str, ...]:
    words = reader.words(key)
    if isinstance(reader.get(key), Scalar) and has_operators(words):
        problem = "no shell runs this: to use shell operators, write [sh, -c, '…']"
        context.notice(reader.notice(key, problem))
    return words


def _healthcheck(reader: Reader, context: LoadContext) -> Healthcheck | None:
    if not reader.is_given:
        return None
    if not reader.boolean("disable"):
        return reader.read(Healthcheck)
    if reader.strings("test")[:1] not in ((), ("NONE",)):
        test = reader.mark("test")
        disable = reader.mark("disable")
        service_file = reader.node.mark.file
        if test.file == service_file and disable.file != service_file:  # the test came later
            problem = f"not applied, as {disable} disables the check: add disable: false"
            context.notice(Notice(test, f"{reader.path}.test: {problem}"))
    return Healthcheck(test=("NONE",))


_HIGHEST_PORT = 65535


def _port(mark: Mark, reader: Reader) -> Port:
    first, last = _published(mark, reader, reader.string("published"))
    return reader.read(
        Port,
        target=reader.integer("target") or 0,
        published=first,
        published_end=last,
        hide_client=bool(reader.boolean("x-hide-client")),
        allow=_allowed(reader),
        protocol=reader.choice("protocol", ("tcp", "udp", "sctp")) or "tcp",
        mode=reader.choice("mode", ("ingress", "host")) or "ingress",
    )


def _allowed(port: Reader) -> tuple[str, ...]:
    """Read ``x-allow``. An empty value is an error, as it would leave the port open to all."""
    keys = port.node.entries
    if "x-allow" not in keys:
        return ()
    items = port.node.items_at("x-allow") or (keys["x-allow"].value,)
    texts = [item.text.replace(",", " ").split() for item in items]
    if not all(texts):
        raise port.fail(
            "x-allow", "needs cluster, or networks such as 10.0.0.0/8, and no empty one"
        )
    sources = (source for text in texts for source in text)
    return tuple(dict.fromkeys(one.lower() if one.isalpha() else one for one in sources))


def _published(mark: Mark, item: Reader, text: str) -> tuple[int, int]:
    """Return the first and the last port of ``published``; the last is 0 unless it is a range."""
    if match := re.fullmatch(r"([0-9]{0,9})(?:-([0-9]{1,9}))?", text):
        first = int(match[1] or 0)
        last = int(match[2] or 0)
        is_end_valid = last == 0 or first <= last <= _HIGHEST_PORT
        if first <= _HIGHEST_PORT and is_end_valid:
            return first, last
    problem = f"{text!r} is not a port: write a number from 0 (any) to {_HIGHEST_PORT}"
    raise fail(mark, f"{item.path}.published", problem)


def read_mounts(name: str, reader: Reader, context: LoadContext) -> Service:
    """Read only the mounts of a service whose profile is off, with those of its steps.

    As the service is not deployed, there are no warnings, and an invalid mount is left out.
    """
    silent = replace(context, notice=lambda _: None)
    mounts = []
    with contextlib.suppress(ComposeError):
        containers = (reader, *(step for _, step in reader.maps("pre_start")))
        for container in containers:
            for mark, item in container.maps("volumes"):
                with contextlib.suppress(ComposeError):
                    mounts.append(_mount(mark, item, silent))
    return Service(name=name, image="", mounts=tuple(mounts))


def _mount(mark: Mark, reader: Reader, context: LoadContext) -> Mount:
    kind = reader.string("type")
    source = reader.string("source")
    if not reader.string("target"):
        raise fail(mark, reader.path, "a mount needs a target")
    if kind == "bind" and not source:
        raise fail(mark, reader.path, "a bind mount needs a source")
    if kind == "tmpfs" and source:
        raise fail(mark, reader.path, "a tmpfs mount has no source")
    members = reader.members(Mount)
    for part in ("bind", "image", "volume", "tmpfs"):
        members |= reader.below(part).members(Mount)
    project = mounted_path(mark, reader, context.directory, context.volume_defaults)
    for notice in volume_notices(reader):
        context.notice(notice)
    is_same = bool(reader.below("x-stack").boolean(SAME))
    return Mount(**members, is_same_on_all_nodes=is_same, project=project)


def _tmpfs_mounts(reader: Reader) -> Iterator[Mount]:
    for text in reader.strings("tmpfs"):
        target, _, rest = text.partition(":")
        size = 0
        mode = 0
        options = []
        for option in rest.split(",") if rest else ():
            name, _, value = option.partition("=")
            try:
                if name == "size":
                    size = size_bytes(value)
                elif name == "mode":
                    mode = int(value, 8)
                else:
                    options.append(option)
            except ValueError:
                problem = (
                    f"{text!r}: {value!r} is not a {name}: write it like /run:size=64m,mode=1777"
                )
                raise reader.fail("tmpfs", problem) from None
        yield Mount(type="tmpfs", target=target, size=size, mode=mode, options=tuple(options))


def _file_references(reader: Reader, key: str) -> tuple[FileReference, ...]:
    place = "/run/secrets/" if key == "secrets" else ""
    return tuple(
        item.read(
            FileReference,
            source=item.string("source"),
            target=item.string("target").removeprefix(place),
        )
        for _, item in reader.maps(key)
    )


def _hooks(reader: Reader, key: str, context: LoadContext) -> tuple[Hook, ...]:
    # An empty list would be left out of the request, and refused in the words of the API.
    return tuple(
        item.read(
            Hook, command=_words(item, "command", context) if item.words("command") else ("",)
        )
        for _, item in reader.maps(key)
    )


def _ulimits(reader: Reader) -> tuple[Ulimit, ...]:
    limits = []
    for name in sorted(reader.node.entries):
        if isinstance(reader.get(name), Scalar):
            soft = hard = reader.integer(name, -1)
        else:
            below = reader.below(name)
            soft = below.integer("soft", -1)
            hard = below.integer("hard", -1)
        limits.append(Ulimit(name=name, soft=soft or 0, hard=hard or 0))
    return tuple(limits)


_SERVICE = ROOT.child("services").child("")
_LIMITS = ("cpus", "mem_limit", "pids_limit")


def _steps(name: str, reader: Reader, context: LoadContext) -> tuple[PreStart, ...]:
    """Read the `pre_start` steps: each is merged over its service like a later file.

    A step that names its own image does not inherit the service's command, entrypoint and user. It
    has the service's limits unless it sets some.
    """
    steps = []
    for mark, item in reader.maps("pre_start"):
        own_image = ("command", "entrypoint", "user") if item.has("image") else ()
        inherited = {
            key: entry
            for key, entry in reader.node.entries.items()
            if key in STEP and key not in (*own_image, *_LIMITS)
        }
        base = Mapping(inherited, mark)
        own = item.node if item.is_given else base
        merged = finish(merge_values(base, own, _SERVICE, item.path), _SERVICE)
        notices: list[Notice] = []
        own_context = replace(context, notice=notices.append)
        container = read_service(name, Reader(merged, item.path, _SERVICE), own_context)
        steps.append(PreStart(container=container, per_replica=bool(item.boolean("per_replica"))))
        known = [entry.key_mark for entry in inherited.values()]  # the service has their warnings
        for notice in notices:
            if notice.mark not in known:
                context.notice(notice)
    return tuple(steps)


_ALL_DEVICES = -1


def _container(reader: Reader) -> ContainerExtensions:
    """Read the settings that the Engine API has no member for."""
    reserved = reader.below("deploy").below("resources").below("reservations")
    has_no_limit = reader.string("memswap_limit") == "-1"
    return reader.read(
        ContainerExtensions,
        ANY_INTEGER,
        blkio=_block_io(reader.below("blkio_config")) if reader.has("blkio_config") else None,
        cpu_percent=int(reader.number("cpu_percent")),
        device_requests=(
            *(_device_request(item) for _, item in reserved.maps("devices")),
            *(_device_request(item, ("gpu",)) for _, item in reader.maps("gpus")),
        ),
        devices=tuple(
            Device(**{key: item.string(key) for key in ("source", "target", "permissions")})
            for _, item in reader.maps("devices")
        ),
        mem_swappiness=reader.integer("mem_swappiness"),
        memswap_limit=-1 if has_no_limit else reader.size("memswap_limit"),
    )


def _device_request(reader: Reader, always: tuple[str, ...] = ()) -> DeviceRequest:
    """Read a request for devices; without a count or IDs it asks for all of them."""
    count = reader.integer("count", -1)
    if count is None:
        count = 0 if reader.strings("device_ids") else _ALL_DEVICES
    capabilities = tuple(dict.fromkeys((*always, *reader.strings("capabilities"))))
    return reader.read(DeviceRequest, count=count, capabilities=capabilities)


def _block_io(reader: Reader) -> BlockIo:
    limits = ("device_read_bps", "device_read_iops", "device_write_bps", "device_write_iops")
    return reader.read(
        BlockIo,
        weight_device=tuple(
            DeviceWeight(path=item.string("path"), weight=item.integer("weight") or 0)
            for _, item in reader.maps("weight_device")
        ),
        **{
            key: tuple(
                DeviceRate(path=item.string("path"), rate=item.size("rate"))
                for _, item in reader.maps(key)
            )
            for key in limits
        },
    )
