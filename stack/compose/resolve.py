"""Resolves the files of a compose project to one tree in canonical form.

The docstring of `stack.compose.loader` describes the steps.  ``stack config`` prints the result,
`load` makes the typed model of it.
"""

import posixpath
import re
from collections.abc import Iterable
from collections.abc import Mapping as AbstractMapping
from functools import partial
from typing import NamedTuple

import msgspec

from stack.compose import variables
from stack.compose.budget import Budget, Size, check_port_count, size_of
from stack.compose.casts import cast
from stack.compose.consistency import check_objects, check_services
from stack.compose.env_file import decode_env_text, read_env_text
from stack.compose.extends import EXTENDING, Extender, extended_part, with_advice, without_nulls
from stack.compose.interpolation import Lookup, interpolate_tree, with_unfilled
from stack.compose.jobs import jobs_among_services, jobs_apart, with_triggers_read
from stack.compose.keys import ROOT
from stack.compose.lost_values import lost_values
from stack.compose.merge import finish, merge_values, without_ineffective_nulls
from stack.compose.normalise import (
    normalise,
    required_by_default,
    set_defaults,
    without_absent_dependencies,
)
from stack.compose.paths import BaseDirectory, resolve_paths, with_current_directory
from stack.compose.short_syntax import expand
from stack.compose.source import Source
from stack.compose.structure import check_required, check_structure
from stack.compose.top_level_keys import looks_like_defaults, without_anchor_holders
from stack.compose.tree import RESET, Mapping, Mark, Node, Notice, Scalar, Sequence, fail, kind_of
from stack.compose.yaml_reader import read_yaml
from stack.errors import ComposeError, StackError, UsageError
from stack.user_files import MAX_FILE_BYTES

MAX_INCLUDED = 1000
"""Included files of one project; a file counts each time it is included."""

MAX_INCLUDE_DEPTH = 100

MAX_ENV_BYTES = 16 * 1024 * 1024
"""Limit for the files with variables and labels of all services together."""

_IMPORTED = ("services", "networks", "volumes", "configs", "secrets", "models", "jobs")

_SHAPING = (
    "include", "services.*.extends", "services.*.profiles", "jobs.*.extends", "jobs.*.profiles",
)  # fmt: skip
"""Keys that say what belongs to a project; their variables are always filled in."""


class Resolved(msgspec.Struct, frozen=True):
    """A project in canonical form: merged, interpolated, with defaults and absolute paths."""

    name: str
    root: Mapping
    environment: AbstractMapping[str, str]  # the variables that were used for interpolation
    notices: tuple[Notice, ...]
    all_profiles: tuple[str, ...]  # of all services, sorted
    disabled: tuple[str, ...]  # the services whose profiles are not enabled
    whole: Mapping  # the project including the disabled services, which are not checked
    used_variables: AbstractMapping[str, bool] = {}  # whether each has a value
    is_named_after_directory: bool = False
    profiles: tuple[str, ...] = ()  # that are enabled


class Options(msgspec.Struct, frozen=True):
    """Options of `resolve`."""

    stack: str = ""  # the name that the user gave
    profiles: tuple[str, ...] = ()  # in place of COMPOSE_PROFILES
    interpolates: bool = True  # False keeps variables and env_file as written
    reads_env_files: bool = True  # and label_file
    services: tuple[str, ...] = ()  # that the user named, which enables their profiles


def resolve(source: Source, options: Options = Options()) -> Resolved:  # noqa: B008 (frozen)
    """Resolve a project.

    Raises:
        ComposeError: a file is invalid.
        UsageError: the stack's name is invalid.
    """
    loader = _ProjectLoader(source, options.interpolates)
    documents = loader.given_documents()
    chosen_name = _chosen_name(source, [tree for _, tree in documents], options)
    name = chosen_name or _name_of_directory(source)
    environment = {**source.environment, "COMPOSE_PROJECT_NAME": name}
    try:
        whole = normalise(loader.load(documents, _Scope(source.directory, environment)), name)
    except RecursionError:  # each kind of nesting has a limit, but they add up
        problem = "includes, extends, values and variables are together nested too deeply"
        raise ComposeError(f"{source.files[0].name}: {problem}: flatten one of them") from None
    if options.interpolates:
        whole = with_triggers_read(whole, loader.warn)
    # Without any profile the one named "" is enabled; files use that for "by default".
    listed = source.environment.get("COMPOSE_PROFILES", "").split(",")
    profiles = [*(options.profiles or map(str.strip, listed))]
    known = whole.entries_at("services")
    for service in options.services:
        if service not in known:
            raise StackError(f"no such service: {service}; the project has {', '.join(known)}")
        profiles += known[service].value.texts_at("profiles")
    active = _only_enabled(whole, profiles)
    disabled = whole.entries_at("services").keys() - active.entries_at("services")
    active = without_absent_dependencies(active, disabled)
    if options.interpolates:
        check_services(active, whole.entries_at("services"))
        if options.reads_env_files:
            active = _with_env_and_label_files(active, environment, source, loader)
    if not all(variables.is_utf8(value) for value in (source.directory, *environment.values())):
        variables.check_encoding(active, "")
    return Resolved(
        name=name,
        root=active,
        environment={**loader.contents, **environment},
        notices=tuple(loader.notices),
        all_profiles=_all_profiles(whole),
        disabled=tuple(sorted(disabled)),
        whole=whole,
        used_variables=loader.used_variables,
        is_named_after_directory=not chosen_name,
        profiles=tuple(profiles),
    )


def project_name(source: Source) -> str:
    """The name that `resolve` gives a project if the user gives none, with the same errors."""
    documents = _ProjectLoader(source, interpolates=True).given_documents()
    trees = [tree for _, tree in documents]
    return _chosen_name(source, trees, Options()) or _name_of_directory(source)


def _only_enabled(root: Mapping, profiles: Iterable[str]) -> Mapping:
    """Remove services that have profiles, none of which is enabled; ``*`` enables all."""
    enabled = set(profiles)
    disabled = []
    for name, entry in root.entries_at("services").items():
        own_profiles = entry.value.texts_at("profiles")
        if own_profiles and "*" not in enabled and enabled.isdisjoint(own_profiles):
            disabled.append(name)
    return root.change_maps("services", lambda services: services.without(*disabled))


def _all_profiles(root: Mapping) -> tuple[str, ...]:
    services = root.entries_at("services").values()
    return tuple(sorted({name for entry in services for name in entry.value.texts_at("profiles")}))


def _with_env_and_label_files(
    root: Mapping, environment: dict[str, str], source: Source, loader: _ProjectLoader
) -> Mapping:
    warn = loader.warn
    read_bytes = 0
    budget = Budget()
    budget.spend(size_of(root), root.mark)

    def read(file: str) -> bytes | None:
        nonlocal read_bytes
        content = source.read_file(file)
        read_bytes += len(content or b"")
        if read_bytes > MAX_ENV_BYTES:
            problem = f"more than {MAX_ENV_BYTES >> 20} MiB in env_file and label_file"
            raise ComposeError(f"{file}: {problem}, counted for each service")
        return content

    def lookup(name: str) -> str | None:
        value = environment.get(name)
        if value:  # a name without one may be the part of a password after a dollar sign
            loader.used_variables[name] = True
        return value

    def service(path: str, node: Node) -> Node:
        if not isinstance(node, Mapping):
            return node
        steps = node.get("pre_start")
        if isinstance(steps, Sequence):
            filled = steps.map_list(lambda index, one: service(f"{path}.pre_start[{index}]", one))
            node = node.with_values({"pre_start": filled})
        if "env_file" in node.entries:
            node = variables.read_env_files(node, path, lookup, read, warn, budget=budget)
        return variables.read_label_files(node, path, lookup, read, warn, budget=budget)

    return root.change_services(lambda name, one: service(f"services.{name}", one))


def _top_maps(files: Iterable[tuple[str, list[Node]]]) -> list[tuple[str, Mapping]]:
    """The documents of several files, each with its file; empty files are skipped.

    Raises:
        ComposeError: all files are empty, or a document is not a mapping.
    """
    files = list(files)
    documents = [(name, _top_map(one)) for name, found in files for one in found]
    if not documents:
        names = ", ".join(name for name, _ in files)
        which = "the file is" if len(files) == 1 else "all files are"
        raise ComposeError(f"{names}: {which} empty")
    return documents


def _top_map(document: Node) -> Mapping:
    if document.tag == RESET:
        raise fail(document.mark, "", "!reset removes a value of an earlier file, not a whole file")
    if isinstance(document, Mapping):
        return document
    problem = f"a compose file must be a mapping with 'services:', not {kind_of(document)}"
    raise fail(document.mark, "", problem)


class _Scope(NamedTuple):
    """The directory and the variables of a project; an included project has its own."""

    directory: str
    environment: dict[str, str]
    including: tuple[str, ...] = ()  # the files that lead to it by ``include``, to find cycles


class _ProjectLoader:
    """Loads the documents of a project, and the files they include or extend."""

    def __init__(self, source: Source, interpolates: bool) -> None:  # noqa: FBT001
        self._source = source
        self._interpolates = interpolates
        self._unset: set[str] = set()
        self._documents_by_file: dict[str, list[Node]] = {}
        self._included_count = 0
        self._parsed = Budget()  # each file counts once
        self._used = Budget()  # a part of a file counts each time it is included or extended
        self.contents: dict[str, str] = {}  # variables of includes that secrets and configs name
        self.used_variables: dict[str, bool] = {}  # whether each has a value that is not empty
        self.notices: dict[Notice, None] = dict.fromkeys(source.notices)  # an ordered set

    def given_documents(self) -> list[tuple[str, Mapping]]:
        """Parse the files that the user has chosen; each document has the name of its file."""
        files = self._source.files
        return _top_maps([(file.name, self._parse(file.name, file.content)) for file in files])

    def load(self, documents: list[tuple[str, Mapping]], scope: _Scope) -> Mapping:
        """Load a project, or one that another includes; each document has the name of its file."""
        directory, environment, including = scope
        read_services = partial(self._services_of, environment=environment)
        root: Node = Mapping({}, documents[0][1].mark)
        for file, document in documents:
            included = self._included(document, scope._replace(including=(*including, file)))
            tree = self._prepare(document.without("include"), environment, root, included)
            tree = _merged(included, tree)
            for section in EXTENDING:
                extender = Extender(section, read_services, self._source.home, self._used)
                tree = extender.extend_all(tree, file, directory)
            if "version" in tree.entries:  # obsolete
                tree = tree.without("version")
            root = finish(merge_values(root, tree, ROOT, ""), ROOT, finished=root)
            self._used.spend_on_merged(root, document.mark)
        assert isinstance(root, Mapping)
        check_required(root)
        check_port_count(root)
        root = set_defaults(jobs_among_services(root))
        if self._interpolates:
            check_objects(root)
        root = resolve_paths(root, BaseDirectory(directory, self._source.home))
        if self._interpolates:
            lookup = self._noting(environment)
            root = variables.fill_from_environment(root, lookup)
            for name in variables.of_contents(root):
                lookup(name)
            self._used.spend_on_merged(root, root.mark)
        return root

    def _prepare(self, document: Mapping, environment: dict[str, str], *bases: Node) -> Mapping:
        """Bring a document into canonical form; it will be merged over `bases`."""
        written = size_of(document)
        self._used.spend_on_document(written, document.mark)
        for notice in lost_values(document, environment):
            self.warn(notice)
        tree: Node = without_nulls(document)
        for base in bases:
            tree = without_ineffective_nulls(tree, base, ROOT)
        if self._interpolates:
            tree = interpolate_tree(tree, self._noting(environment), self._warn_unset)
        else:
            tree = with_unfilled(tree)
            for path in _SHAPING:
                fill = partial(interpolate_tree, lookup=environment.get, unset=self._warn_unset)
                tree = tree.change_at(path, fill)
        filled_in = max(0, size_of(tree).characters - written.characters)
        self._used.spend(Size(values=0, characters=filled_in), document.mark)
        tree = cast(tree, ROOT)
        assert isinstance(tree, Mapping)
        check_structure(tree)
        return with_current_directory(expand(without_anchor_holders(tree, self.warn)), document)

    def _noting(self, environment: dict[str, str]) -> Lookup:
        """Return a lookup that adds each name to `used_variables`."""

        def lookup(name: str) -> str | None:
            value = environment.get(name)
            self.used_variables[name] = bool(value) or self.used_variables.get(name, False)
            return value

        return lookup

    def _parse(self, name: str, content: bytes) -> list[Node]:
        if len(content) > MAX_FILE_BYTES:
            raise ComposeError(f"{name}: too large: the limit for compose files is 1 MiB")
        return read_yaml(content, name, self._parsed)

    def _documents(self, file: str) -> list[Node] | None:
        """The documents of an included or extended file, read once; None if it does not exist."""
        if file not in self._documents_by_file:
            content = self._source.read_file(file)
            if content is None:
                return None
            self._documents_by_file[file] = self._parse(file, content)
        return self._documents_by_file[file]

    def _services_of(
        self, file: str, section: str, wanted: str, environment: dict[str, str]
    ) -> Mapping | None:
        """Read a service or job of another file, and those of the same file that it extends."""
        documents = self._documents(file)
        if documents is None:
            return None
        root: Node | None = None
        for document in documents:
            tree = self._prepare(extended_part(_top_map(document), section, wanted), environment)
            root = tree if root is None else merge_values(root, tree, ROOT, "")
            self._used.spend_on_merged(root, document.mark)
        services = root.map_at(section) if root else None
        if services is None:
            raise ComposeError(with_advice(f"{file}: the file has no {section} to extend", section))
        return services.change_maps("*.depends_on.*", required_by_default)  # as in Compose

    def _included(self, document: Mapping, scope: _Scope) -> Mapping:
        """The services, networks and so on that a document includes; earlier includes win."""
        whole = Mapping({}, document.mark)
        if "include" not in document.entries:
            return whole
        tree = self._prepare(_only(document, "include"), scope.environment)
        for index, item in enumerate(tree.items_at("include")):
            if isinstance(item, Mapping):
                loaded = self._include(item, f"include[{index}]", scope)
                defaults = loaded.below("x-stack").below("volumes")
                if looks_like_defaults(defaults):
                    problem = "has no effect in an included file: write it in the main file"
                    self.warn(Notice(defaults.mark, f"x-stack.volumes: {problem}"))
                whole = _merged(_only(loaded, *_IMPORTED), whole)
                objects = sum(len(whole.entries_at(kind)) for kind in _IMPORTED)
                self._used.spend_on_merge(objects, item.mark)
        return whole

    def _include(self, item: Mapping, path: str, scope: _Scope) -> Mapping:
        directory, environment, including = scope
        base = BaseDirectory(directory, self._source.home)
        files = [base.absolute(text) for text in item.texts_at("path")]
        if not files:
            raise fail(item.mark, path, "missing path")
        own_directory = posixpath.dirname(files[0])
        if item.text_at("project_directory"):
            own_directory = base.absolute(item.text_at("project_directory"))
        if files[0] in (base.absolute(one) for one in including):
            names = " -> ".join((*including, files[0]))
            raise fail(item.mark, path, f"include cycle: {names}")
        if len(including) > MAX_INCLUDE_DEPTH:
            raise fail(item.mark, path, f"includes nested more than {MAX_INCLUDE_DEPTH} deep")
        documents: list[tuple[str, list[Node]]] = []
        for file in files:
            self._included_count += 1
            if self._included_count > MAX_INCLUDED:
                problem = f"more than {MAX_INCLUDED} included files, counting repeated ones"
                raise fail(item.mark, path, problem)
            found = self._documents(file)
            if found is None:
                raise fail(item.mark, path, f"file not found: {file}")
            documents.append((file, found))
        env_files = [base.absolute(text) for text in item.texts_at("env_file")]
        own = {**self._env_values(item, path, env_files, own_directory, environment), **environment}
        self._used.spend_on_merge(len(own), item.mark)
        if not self._interpolates and len(own) > len(environment):
            problem = "its own variables are not in the output: set them where that is loaded"
            self.warn(Notice(item.mark, f"{path}: {problem}"))
        if not any(found for _, found in documents):
            return Mapping({}, item.mark)
        loaded = self.load(_top_maps(documents), _Scope(own_directory, own, including))
        self._keep_contents(loaded, own)
        return jobs_apart(loaded)

    def _keep_contents(self, root: Mapping, environment: dict[str, str]) -> None:
        """Keep the variables that are the contents of an included project's secrets and configs."""
        for kind in ("secrets", "configs"):
            for key, entry in root.entries_at(kind).items():
                name = entry.value.text_at("environment")
                value = environment.get(name)
                if value is not None and self.contents.setdefault(name, value) != value:
                    problem = f"variable {name} has another value in another include: rename it"
                    raise fail(entry.key_mark, f"{kind}.{key}.environment", problem)

    def _env_values(
        self, item: Mapping, path: str, files: list[str], directory: str, outer: dict[str, str]
    ) -> dict[str, str]:
        """The variables of an included project: those of its env_file, or of its .env."""
        values: dict[str, str] = {}
        for file in files or [posixpath.join(directory, ".env")]:
            content = self._source.read_file(file)
            if content is None:
                if not files:
                    continue
                raise fail(item.mark, f"{path}.env_file", f"file not found: {file}")
            text = decode_env_text(content)
            known = {**values, **outer}
            self._used.spend(Size(values=0, characters=len(text)), item.mark)
            self._used.spend_on_merge(len(known), item.mark)
            found = read_env_text(text, file, known, warn=self.warn)
            self._used.spend_on_variables(found, item.mark)
            values.update(found)
        return values

    def _warn_unset(self, name: str, mark: Mark) -> None:
        if name not in self._unset:
            self._unset.add(name)
            problem = f"variable {name} is not set, defaulting to an empty string"
            self.warn(Notice(mark, problem, unset_variable=name))

    def warn(self, notice: Notice) -> None:
        """Add a warning."""
        self.notices.setdefault(notice)


def _only(root: Mapping, *keys: str) -> Mapping:
    return root.without(*root.entries.keys() - keys)


def _merged(included: Mapping, over: Mapping) -> Mapping:
    """Merge a tree over an included one; the services and other objects of `over` come first."""
    if not included.entries:
        return over
    merged = merge_values(included, over, ROOT, "")
    assert isinstance(merged, Mapping)
    for kind in over.entries.keys() & included.entries.keys():
        if (section := merged.map_at(kind)) is not None:
            entries = {**over.entries_at(kind), **section.entries}
            merged = merged.with_values({kind: Mapping(entries, section.mark, section.tag)})
    return merged


_STACK_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_-]*")


def _chosen_name(source: Source, documents: list[Mapping], options: Options) -> str:
    """Return the name that the command, a variable or the files give; "" if none does."""
    given = options.stack or source.environment.get("COMPOSE_PROJECT_NAME", "")
    if given:
        if not _STACK_NAME.fullmatch(given):
            problem = f"invalid stack name {given!r}: use letters, digits, '-' and '_'"
            raise UsageError(f"{problem} (compose files are given with -c)")
        return given
    names = [node for node in (document.get("name") for document in documents) if node]
    if names:
        value = interpolate_tree(names[-1], source.environment.get, lambda _name, _mark: None)
        if not isinstance(value, Scalar):
            raise fail(value.mark, "name", f"must be a string, not {kind_of(value)}")
        name = _normalised_name(value.text)
        if value.text and not name:
            raise fail(value.mark, "name", f"invalid name {value.text!r}: use letters and digits")
        return name
    return ""


def _name_of_directory(source: Source) -> str:
    name = _normalised_name(posixpath.basename(source.directory.replace("\\", "/").rstrip("/")))
    if not name:
        problem = f"cannot derive a stack name from directory {source.directory!r}"
        raise UsageError(f"{problem}: pass one, as in `stack deploy NAME`")
    return name


def _normalised_name(text: str) -> str:
    """A name as Compose normalizes it: lower case letters, digits, '-' and '_'."""
    return re.sub("[^a-z0-9_-]", "", text.lower()).lstrip("_-")
