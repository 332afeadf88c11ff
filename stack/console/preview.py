"""Loads a project as a preview, and says what that changes.

`stack.translate.preview` and the modules beside it decide what changes. `stack.console.project`
calls `load_preview`, and `stack.deploy.previews` tells the cluster.
"""

from collections.abc import Collection
from contextlib import suppress

from msgspec.structs import replace

from stack.compose.builds import read_builds
from stack.compose.loader import Loaded, load
from stack.compose.normalise import with_image_names
from stack.compose.resolve import Options, Resolved, project_name, resolve
from stack.compose.source import Source
from stack.compose.tree import Mapping
from stack.console.preview_leaks import leaked_files
from stack.console.preview_options import PreviewChoice
from stack.console.preview_values import contradictions, value_files, value_origins
from stack.console.terminal import one_line, say
from stack.deploy.building.dockerfile import read_dockerfile
from stack.errors import ComposeError, UsageError
from stack.translate.preview import Changes, separated
from stack.translate.preview_domains import (
    covered_domains,
    domains_of,
    own_domains,
    wildcards_of,
    with_own_domains,
)
from stack.translate.preview_images import built_images, with_own_images
from stack.translate.preview_obstacles import Obstacle, note_access, obstacles


def load_preview(
    source: Source, resolved: Resolved, choice: PreviewChoice, *, builds: bool
) -> Loaded:
    """Load a project as a preview, and say how that differs from the files.

    Raises:
        ComposeError: the project is invalid, or has something that the preview would share.
    """
    changes = Changes()
    loaded, found = _rewritten(source, resolved, choice, changes, builds=builds)
    if found:
        raise ComposeError("\n".join(map(str, found)))
    note_access(loaded.compose, changes)
    if not choice.is_quiet:
        for line in changes.lines():
            say(f"note: the preview has {one_line(line)}", err=True)
    files = value_files(resolved, loaded)
    loaded = replace(loaded, losses=leaked_files(source, resolved, loaded, files))
    if origins := value_origins(source, loaded, files):
        # `stack run` says this too, as it may lack the options that the deployment had.
        listed = one_line(", ".join(origins))
        say(f"note: the preview has values that may be production's from {listed}", err=True)
    return replace(loaded, compose=replace(loaded.compose, preview_lifetime_s=choice.lifetime_s))


def preview_obstacles(
    source: Source, profiles: tuple[str, ...], choice: PreviewChoice
) -> list[Obstacle]:
    """Return what keeps a project from being deployed as a preview of any name.

    Raises:
        UsageError: the project is invalid.
    """
    resolved = resolve(source, Options("preview", profiles))
    _, found = _rewritten(source, resolved, choice, Changes(), builds=False)
    return found


def _rewritten(
    source: Source, resolved: Resolved, choice: PreviewChoice, changes: Changes, *, builds: bool
) -> tuple[Loaded, list[Obstacle]]:
    """Return the project of a preview, and what it would still share."""
    stack = resolved.name
    root = resolved.root
    built = built_images(root, stack, _other_names(source))
    root = with_own_images(root, stack, built, _in_dockerfiles(resolved), changes)
    of_others = _under_another_name(source, resolved)
    domains = own_domains(domains_of(resolved.whole), domains_of(of_others), stack, choice.domain)
    root = with_own_domains(root, domains, changes)
    root = separated(root, stack, changes)
    whole = separated(resolved.whole, stack, Changes())
    loaded = load(source, stack, builds=builds, resolved=replace(resolved, root=root, whole=whole))
    found = obstacles(loaded.compose, loaded.root)
    found += dict.fromkeys(contradictions(source, value_files(resolved, loaded)))
    if choice.checks_domains:
        found += covered_domains(root, wildcards_of(of_others))
    return loaded, found


def _under_another_name(source: Source, resolved: Resolved) -> Mapping:
    """Return the whole project with the domains that it has in another stack."""
    if domains_of(resolved.whole):
        with suppress(UsageError):  # the path of an included file may depend on the name too
            return resolve(source, Options(f"other-{resolved.name}", reads_env_files=False)).whole
    return resolved.whole


def _other_names(source: Source) -> set[str]:
    """Return the names that the project has if the command names no stack."""
    variables = dict(source.environment)
    variables.pop("COMPOSE_PROJECT_NAME", None)
    names = set()
    for one in (source, replace(source, environment=variables)):
        with suppress(UsageError):
            names.add(project_name(one))
    return names


def _in_dockerfiles(resolved: Resolved) -> dict[str, Collection[str]]:
    """Return the images that each service's Dockerfile names, if there are several builds."""
    root = with_image_names(resolved.root, resolved.name)
    if _number_of_builds(root) <= 1:
        return {}
    builds = {one.image: one for one in read_builds(root, resolved.environment, lambda _: None)}
    found: dict[str, Collection[str]] = {}
    for name, entry in root.entries_at("services").items():
        build = builds.get(entry.value.text_at("image"))
        dockerfile = read_dockerfile(build) if build is not None else None
        if dockerfile is not None:
            found[name] = dockerfile.images
    return found


def _number_of_builds(root: Mapping) -> int:
    services = root.entries_at("services").values()
    return sum(1 for entry in services if entry.value.map_at("build") is not None)
