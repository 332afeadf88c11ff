"""Loads a compose project: from files to the typed model in `stack.compose.types`.

What happens to the files, in this order:

`stack.compose.source` has chosen and read them: the files of -c, else those of COMPOSE_FILE, else
the default names in this directory or the nearest parent.  It has also read the variables: those of
the shell, then those of --env-file, or of .env in the current and in the project's directory.

`stack.compose.resolve` turns the files into one tree.  It chooses the project name first, since the
files may use it as a variable.  Then it takes each YAML document in turn:

1. Values that are lost by the way they are written get a warning.  Variables are interpolated, and
   strings such as "80" become numbers where the key wants one.
2. The structure is checked: unknown keys, wrong types and misplaced keys of ours are errors.
3. Short syntax is expanded, so that ``8080:80`` becomes a mapping.
4. The projects of ``include`` are loaded like this one, with a directory and variables of their
   own, and the document is merged over their services, networks and so on.
5. A service with ``extends`` is merged over the service that it extends.  If that is in another
   file, steps 1 to 3 are applied to it first.
6. The document is merged over the previous ones, ``!reset`` and ``!override`` are applied, and
   duplicate list items are removed.

The merged project is checked for missing keys, and its jobs become services (`stack.compose.jobs`).
It gets default values, absolute paths, and values for variables that ``environment`` only names,
then full names, the default network and implied dependencies.  Services whose profiles are not
enabled are removed.  The others are checked against each other, and against the networks, volumes,
configs and secrets they use.  Last, the contents of ``env_file`` and ``label_file`` are added to
``environment`` and ``labels``.

Services that only have a ``build`` get the name of its image.

`load` then warns about keys that a stack ignores, and rejects those it cannot ignore.  The readers
check the remaining values and build the model; only here the contents of configs and secrets are
read.  Every node of the tree knows its file and line, so each error can name them.  The first error
ends the loading; warnings are collected.
"""

from collections.abc import Iterator
from collections.abc import Mapping as AbstractMapping

import msgspec

from stack.compose.budget import Budget, Size
from stack.compose.builds import Build, read_builds
from stack.compose.keys import ROOT
from stack.compose.named_files import NamedFile, named_files
from stack.compose.normalise import with_image_names
from stack.compose.path_choices import PathChoices
from stack.compose.reader import Reader
from stack.compose.resolve import Options, Resolved, resolve
from stack.compose.service_reader import LoadContext, read_mounts, read_service
from stack.compose.shell_words import has_operators
from stack.compose.source import Source
from stack.compose.structure import one_of
from stack.compose.top_level_keys import default_members
from stack.compose.tree import Mapping, Notice, fail, is_null
from stack.compose.types import (
    Compose,
    FileObject,
    Ipam,
    IpamConfig,
    Network,
    Volume,
)
from stack.compose.unsupported import check_keys, cluster_driver
from stack.compose.volume_keys import device_path, volume_defaults, volume_keys, volume_notices
from stack.engine_api.losses import Loss


class Reading(msgspec.Struct, frozen=True, eq=False):
    """What a project was loaded from, so that it can be loaded again with other variables."""

    source: Source
    resolved: Resolved


class Loaded(msgspec.Struct, frozen=True):
    """A project, the warnings about its files, and, if requested, the images to build."""

    compose: Compose
    notices: tuple[Notice, ...]
    root: Mapping  # the merged files, which know their lines
    builds: tuple[Build, ...] = ()
    directory: str = ""  # the project's
    environment: AbstractMapping[str, str] = {}  # the variables that were filled in
    services: tuple[str, ...] = ()  # only these are deployed, if any are named
    no_deps: bool = False  # and not even their dependencies
    choices: PathChoices = PathChoices()
    named_files: tuple[NamedFile, ...] = ()
    losses: tuple[Loss, ...] = ()  # that a deployment has to accept
    reading: Reading | None = None
    is_only_shown: bool = False  # so its large paths need not be packed


def load(
    source: Source,
    stack: str = "",
    profiles: tuple[str, ...] = (),
    *,
    builds: bool = False,
    resolved: Resolved | None = None,
) -> Loaded:
    """Load a project for a deployment.

    Args:
        source: files and variables.
        stack: the stack's name; "" for that of COMPOSE_PROJECT_NAME, of ``name:`` in the files, or
            of the directory, in this order.
        profiles: profiles to enable in place of those of COMPOSE_PROFILES.
        builds: also return how to build images.
        resolved: the result of `resolve` for the same project, if the caller has it already.

    Raises:
        ComposeError: a file is invalid.
        UsageError: the stack's name is invalid.
    """
    if resolved is None:
        resolved = resolve(source, Options(stack=stack, profiles=profiles))
    if not resolved.root.entries_at("services"):
        raise fail(resolved.root.mark, "", _no_services(resolved.all_profiles))
    root = with_image_names(resolved.root, resolved.name)
    found: tuple[Build, ...] = ()
    notices = list(resolved.notices)
    if builds:
        found = read_builds(root, resolved.environment, notices.append)
    notices += check_keys(root)
    environment = resolved.environment
    defaults = volume_defaults(Reader(root, "", ROOT))
    context = LoadContext(environment, source.read_file, notices.append, source.directory, defaults)
    compose = _project(root, resolved.name, context)
    others = Reader(resolved.whole, "", ROOT).below("services")
    compose = msgspec.structs.replace(
        compose,
        disabled=resolved.disabled,
        profile_images=_profile_images(resolved),
        of_other_profiles=tuple(
            read_mounts(key, others.below(key), context) for key in resolved.disabled
        ),
    )
    files = [file.name for file in source.files]

    def position(notice: Notice) -> tuple[int, int]:
        """Sort by file and line; included and extended files come after the given ones."""
        is_given = notice.mark.file in files
        file_number = files.index(notice.mark.file) if is_given else len(files)
        return file_number, notice.mark.line

    in_order = sorted(dict.fromkeys(notices), key=position)
    named = tuple(named_files(resolved))
    return Loaded(
        compose,
        tuple(in_order),
        root,
        found,
        source.directory,
        environment,
        named_files=named,
        reading=Reading(source, resolved),
    )


def _profile_images(resolved: Resolved) -> tuple[str, ...]:
    """Return the images of the services that have a profile, whether or not it is enabled."""
    images = set()
    for name, entry in (
        with_image_names(resolved.whole, resolved.name).entries_at("services").items()
    ):
        if name in resolved.disabled or entry.value.texts_at("profiles"):
            images.add(entry.value.text_at("image"))
    return tuple(sorted(images - {""}))


def _no_services(profiles: tuple[str, ...]) -> str:
    if not profiles:
        return "the project has no services"
    names = one_of(repr(name) for name in profiles if name or len(profiles) == 1)
    return (
        "the project has no services, as all have profiles and none of these is enabled: "
        f"choose {names} with --profile or COMPOSE_PROFILES"
    )


def _project(root: Mapping, name: str, context: LoadContext) -> Compose:
    reader = Reader(root, "", ROOT)
    below = reader.below("services")
    for key, entry in root.entries_at("services").items():
        if is_null(entry.value):
            raise fail(entry.key_mark, f"services.{key}", "empty service: it needs an image")
    services = tuple(read_service(key, item, context) for key, item in below.children())
    networks = {joined.name for one in services for joined in one.networks}
    secrets = {file.source for one in services for file in one.secrets}
    configs = {file.source for one in services for file in one.configs}
    configs |= {one.credential_spec.config for one in services if one.credential_spec is not None}

    def declared(kind: str, used: set[str]) -> Iterator[tuple[str, Reader]]:
        """Yield only the objects that services use, as the files of unused ones need not exist."""
        return ((key, one) for key, one in reader.below(kind).children() if key in used)

    contents = Budget()

    def files(kind: str, used: set[str]) -> dict[str, FileObject]:
        found = {}
        for key, one in declared(kind, used):
            found[key] = _file_object(key, one, name, context)
            contents.spend(Size(values=0, characters=len(found[key].content or b"")), one.node.mark)
        return found

    volumes = reader.below("volumes").children()
    return Compose(
        name=name,
        services=services,
        built_images=tuple(one.string("image") for _, one in below.children() if one.has("build")),
        networks={k: _network(k, one, name, context) for k, one in declared("networks", networks)},
        volumes={key: _volume(key, one, name, context) for key, one in volumes},
        volume_defaults=context.volume_defaults,
        default_members=default_members(root),
        configs=files("configs", configs),
        secrets=files("secrets", secrets),
    )


def _network(key: str, reader: Reader, project: str, context: LoadContext) -> Network:
    ipam = reader.below("ipam")
    ranges = tuple(item.read(IpamConfig) for _, item in ipam.maps("config"))
    name = _own_name(key, reader, project)
    driver = cluster_driver(reader, context.notice)
    addresses = ipam.read(Ipam, config=ranges)
    return reader.read(Network, key=key, name=name, driver=driver, ipam=addresses)


def _volume(key: str, reader: Reader, project: str, context: LoadContext) -> Volume:
    name = _own_name(key, reader, project)
    keys = volume_keys(reader, context.volume_defaults)
    for notice in volume_notices(reader):
        context.notice(notice)
    belongs_to_stack = not name and not reader.boolean("external")
    path = (
        device_path(reader, context.directory, context.volume_defaults)
        if belongs_to_stack
        else None
    )
    return reader.read(Volume, key=key, name=name, project=path, **keys._asdict())


def _file_object(key: str, reader: Reader, project: str, context: LoadContext) -> FileObject:
    name = _own_name(key, reader, project)
    return reader.read(FileObject, key=key, name=name, content=_content(reader, context))


def _content(reader: Reader, context: LoadContext) -> bytes | None:
    if reader.boolean("external"):
        return None  # an earlier file may have named a source
    if reader.path.startswith("secrets") and reader.has("x-command"):
        words = reader.words("x-command")
        if not words or has_operators(words):
            raise reader.fail("x-command", "needs a command, and has no shell: use [sh, -c, '…']")
        return b"unknown"  # until `stack.deploy.secrets.secret_values` runs it
    if reader.has("file"):
        path = reader.string("file")
        content = context.read_file(path)
        if content is None:
            raise reader.fail("file", f"file not found: {path}")
        return content
    if reader.has("environment"):
        name = reader.string("environment")
        if name not in context.environment:
            raise reader.fail("environment", f"variable {name} is not set")
        return context.environment[name].encode(errors="surrogateescape")  # the original bytes
    return reader.string("content").encode() if reader.has("content") else None


def _own_name(key: str, reader: Reader, project: str) -> str:
    """The full name if the file sets one other than the default, else ""."""
    name = reader.string("name")
    usual = key if reader.boolean("external") else f"{project}_{key}"
    return "" if name == usual else name
