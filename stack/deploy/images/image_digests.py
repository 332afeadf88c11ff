"""Pins images: replaces tags by the digests that registries have for them.

With a digest all nodes run the same image, even if the tag moves.  If a registry does not respond,
a known digest is kept with a warning.  An image without any known digest is refused, unless the
manager's engine has it from no registry: images that users load on the nodes only have tags.

An image comes from the user who pushed it to the cluster, or else from its registry; `new_origins`
says where that has changed. Among the images that were pushed under one name, the managers choose.

This module matches text of registries and the Docker Engine.
"""

import functools
from collections.abc import Callable, Iterable, Iterator, Mapping
from copy import deepcopy
from typing import Literal, NamedTuple

import msgspec

from stack.compose.tree import Mapping as Tree
from stack.deploy.images.image_remarks import ImageRemark, remark_on
from stack.deploy.planning.plan import ObservedStack
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.built_images import Remark
from stack.engine_api.login_advice import login_advice
from stack.engine_api.well_known import IMAGE_LABEL
from stack.errors import EngineError, StackError
from stack.translate.object_names import full_image, pinned_image
from stack.translate.stack_spec import StackSpec

ResolveImage = Literal["always", "changed", "never"]

_CONTAINERD_STORE = ["driver-type", "io.containerd.snapshotter.v1"]
_NO_SUCH_IMAGE = ("manifest unknown", "name unknown", ": not found")
_BUILDING_POLICIES = ("never", "build")  # with these, a registry's image is not wanted


class Distribution(msgspec.Struct, frozen=True):
    """An image in its registry or the cluster: its digest, and for which platforms it is made.

    With `keeps_running` it is only for services that have no image of that name yet. The managers'
    `remark` may be about an `other_stack`.
    """

    digest: str
    platforms: tuple[Json, ...] = ()
    is_pushed: bool = False
    keeps_running: bool = False
    remark: Remark = ""
    other_stack: str = ""


LookupResult = Distribution | StackError
Lookup = Callable[[str, str], LookupResult]
"""Queries the registry of an image, with an encoded login."""


Local = Callable[[str], tuple[str, ...] | None]
"""Returns the digests ("name@sha256:…") that an image has in the manager's engine; None if the
engine does not have it."""


class Unbuilt(msgspec.Struct, frozen=True):
    """Why an image is to be built.

    It is "missing" in the cluster, or "local" to the manager's engine, or built "always" because of
    its ``pull_policy``.
    """

    kind: Literal["missing", "local", "always"]
    text: str


class Buildable(msgspec.Struct, frozen=True):
    """An image that the project builds: the place of its ``build``, and its ``pull_policy``."""

    place: str
    policy: str


class Resolved(msgspec.Struct, frozen=True):
    """Services with pinned images, warnings, and an error for each image without any digest.

    `unbuilt` has, by their full names, those that the project can build and the cluster lacks.
    """

    services: tuple[Json, ...]
    warnings: tuple[str, ...]
    refused: tuple[str, ...] = ()
    unbuilt: Mapping[str, Unbuilt] = {}
    remarks: tuple[ImageRemark, ...] = ()


def resolve_images(
    services: Iterable[Json],
    observed: ObservedStack,
    resolve: ResolveImage,
    logins: Mapping[str, str],
    lookup: Lookup,
    local: Local,
    built: Mapping[str, Buildable] = {},
    spared: Mapping[str, LookupResult | None] = {},
) -> Resolved:
    """Pin the images of services.

    Args:
        services: the wanted specs.
        observed: the stack in the cluster, with the images that it runs.
        resolve: "always" queries the registry for every image, "changed" only if the service is
            new or had another image, "never" for none.
        logins: encoded registry logins by service name.
        lookup: queries a registry.
        local: looks in the manager's engine; called if the registry returns no digest.
        built: the images that the project can build, by their full names.
        spared: by service name, what takes the place of a lookup. With None, the tag is sent, and
            a running service keeps its digest.
    """
    services = tuple(services)
    queries = {
        spec["Name"]: (image_of(spec), logins.get(spec["Name"], ""))
        for spec in services
        if needs_lookup(spec, observed, resolve) and spec["Name"] not in spared
    }
    distinct = tuple(dict.fromkeys(queries.values()))
    results = {query: lookup(*query) for query in distinct}
    warnings: list[str] = []
    refused: list[str] = []
    unbuilt = _always_built(services, built) if resolve != "never" else {}
    remarks: list[ImageRemark] = []
    pinned = []
    for spec in services:
        query = queries.get(spec["Name"])
        result = results[query] if query else spared.get(spec["Name"])
        build = built.get(full_image(image_of(spec))) if built else None
        is_of_registry = isinstance(result, Distribution) and not result.is_pushed
        if is_of_registry and build is not None and build.policy == "never":
            result = StackError("it is only built, not pulled")
        if isinstance(result, Distribution):
            chosen, remark = _for_service(spec, result, observed)
            if remark is not None and full_image(image_of(spec)) not in unbuilt:
                remarks.append(remark)
            spec = with_digest(spec, chosen)  # noqa: PLW2901 - the same service
        elif result is not None:
            known = _find_known_digest(spec, observed, local)
            image = image_of(spec)
            has_login = spec["Name"] in logins
            outcome = _without_digest(image, result, known, build, observed, has_login=has_login)
            if outcome.warning:
                warnings.append(outcome.warning)
            if outcome.refusal:
                refused.append(outcome.refusal)
            if outcome.unbuilt is not None and outcome.unbuilt.kind == "missing":
                unbuilt[full_image(image)] = outcome.unbuilt  # this overrides any other reason
            elif outcome.unbuilt is not None:
                unbuilt.setdefault(full_image(image), outcome.unbuilt)
            if known.pin is not None:
                spec = with_digest(spec, known.pin)  # noqa: PLW2901 - the same service
        pinned.append(spec)
    return Resolved(
        tuple(pinned),
        tuple(dict.fromkeys(warnings)),
        tuple(dict.fromkeys(refused)),
        unbuilt,
        tuple(dict.fromkeys(remarks)),
    )


def buildable_images(wanted: StackSpec) -> dict[str, Buildable]:
    """Return the images that a stack's services build, by their full names."""
    return buildable_in(wanted.tree, wanted.name) if wanted.built_images and wanted.tree else {}


def buildable_in(tree: Tree, stack: str) -> dict[str, Buildable]:
    """Return the images of services with a ``build``; one without ``image`` is never pulled."""
    found: dict[str, Buildable] = {}
    for key, entry in tree.entries_at("services").items():
        if isinstance(entry.value, Tree) and entry.value.map_at("build") is not None:
            image = entry.value.text_at("image")
            policy = entry.value.text_at("pull_policy")
            if policy != "build" and image == f"{stack}-{key}".lower():
                policy = "never"
            place = f"{entry.value.entries['build'].key_mark}: services.{key}.build"
            found.setdefault(full_image(image), Buildable(place, policy))
    return {image: one for image, one in found.items() if "@" not in image}


def hides_registry(image: str, built: Mapping[str, Buildable], lookup: Lookup) -> bool:
    """Whether a push of an image would replace one that deployments now get from a registry."""
    build = built.get(full_image(image))
    if build is None or build.policy in _BUILDING_POLICIES:
        return False
    found = lookup(image, "")
    if isinstance(found, Distribution):
        return not found.is_pushed
    return not _may_push(image, build, found)


def engine_lookup(client: EngineClient) -> Local:
    """Return a lookup in the engine of the manager of `client`, which asks once for each image."""
    info = functools.cache(client.info)

    def is_in_containerd_store(shown: Json) -> bool:
        # From API 1.48 on, only that store shows a descriptor. For /info an engine runs programs.
        return "Descriptor" in shown or _CONTAINERD_STORE in (info().get("DriverStatus") or ())

    @functools.cache
    def local(image: str) -> tuple[str, ...] | None:
        try:
            shown = client.image(image)
            digests = tuple(shown.get("RepoDigests") or ())
            # The containerd store also gives a digest to an image that came from no registry.
            # Other nodes may not have that digest, so only those of pulls count.
            if digests and is_in_containerd_store(shown):
                pulls = (shown.get("Identity") or {}).get("Pull") or ()
                origins = {short_name(pull["Repository"]) for pull in pulls}
                return tuple(one for one in digests if short_name(one) in origins)
        except EngineError:  # it has none
            return None
        return digests

    return local


Pusher = Callable[[str], str]
"""Returns who has pushed the image with a digest, "" if nobody has."""


class DigestChange(NamedTuple):
    """A service that gets another digest for its image; `former` is "" if it has none."""

    service: str
    image: str
    new: str
    former: str


def changed_digests(
    wanted: Iterable[Json], pinned: Iterable[Json], observed: ObservedStack
) -> Iterator[DigestChange]:
    """Yield the changes by `pinned`, which are the `wanted` specs with digests.

    Services whose files name a digest are skipped.
    """
    for described, spec in zip(wanted, pinned, strict=True):
        image = image_of(described)
        digest = image_of(spec).partition("@")[2]
        current = observed.services.get(spec["Name"])
        former = image_of(current["Spec"]).partition("@")[2] if current else ""
        if "@" not in image and digest not in {"", former}:
            yield DigestChange(spec["Name"], image, digest, former)


def new_origins(stack: str, changes: Iterable[DigestChange], who: Pusher) -> Iterator[str]:
    """Yield a line for each service whose new image has another origin than its running image.

    The origin is the user who pushed the image, or else its registry.
    """
    for change in changes:
        pusher = who(change.new)
        former_pusher = who(change.former) if change.former else ""
        if pusher == former_pusher:
            continue
        if pusher:
            origin = f"pushed by {pusher}"
        else:
            origin = f"from its registry, no longer pushed by {former_pusher}"
        yield f"{change.service.removeprefix(f'{stack}_')}: image {change.image}, {origin}"


def pusher_lookup(client: EngineClient) -> Pusher:
    """Return a lookup at the connected manager, which asks once for each digest."""

    @functools.cache
    def who(digest: str) -> str:
        try:
            return str(client.pushed_blob(digest).get("PushedBy", ""))
        except EngineError:  # another server than stackd
            return ""

    return who


def _always_built(services: Iterable[Json], built: Mapping[str, Buildable]) -> dict[str, Unbuilt]:
    """Return the images with ``pull_policy: build``, except those that are pinned already."""
    return {
        image: Unbuilt("always", f"{build.place}: image {image} has pull_policy: build")
        for image, build in built.items()
        if build.policy == "build" and any(full_image(image_of(spec)) == image for spec in services)
    }


def needs_lookup(spec: Json, observed: ObservedStack, resolve: ResolveImage) -> bool:
    """Whether ``--resolve-image`` asks for the digest of a service's image."""
    if resolve == "never" or "@" in image_of(spec):
        return False
    if resolve == "always":
        return True
    current = observed.services.get(spec["Name"])
    if current is None:
        return True
    known = current["Spec"].get("Labels") or {}
    return bool(known.get(IMAGE_LABEL) != spec["Labels"][IMAGE_LABEL])


def with_digest(spec: Json, known: Distribution) -> Json:
    """Pin the image of a service, and its platforms unless the spec names some."""
    spec = deepcopy(spec)
    template = spec["TaskTemplate"]
    name = image_of(spec).partition("@")[0]
    template["ContainerSpec"]["Image"] = pinned_image(name, known.digest)
    if known.platforms:
        template.setdefault("Placement", {}).setdefault("Platforms", list(known.platforms))
    return spec


def _for_service(
    spec: Json, found: Distribution, observed: ObservedStack
) -> tuple[Distribution, ImageRemark | None]:
    """Return the image that one service gets from a lookup, and what to say about that."""
    image = image_of(spec)
    current = observed.services.get(spec["Name"])
    running = _digest_of(current["Spec"], image) if current else ""
    is_new = running != found.digest
    if current is None or not (found.keeps_running and running and is_new):
        return found, remark_on(image, found.remark, found.other_stack, is_new=is_new)
    kind = "newer of other stack" if found.remark == "taken from other stack" else found.remark
    kept = Distribution(running, platforms_of(current["Spec"]))
    return kept, remark_on(image, kind, found.other_stack, is_new=False)


def platforms_of(spec: Json) -> tuple[Json, ...]:
    """The platforms to which a service's spec limits its tasks."""
    placement = spec["TaskTemplate"].get("Placement") or {}
    return tuple(placement.get("Platforms") or ())


class _Known(msgspec.Struct, frozen=True):
    """What is known of an image for which the registry returned no digest."""

    text: str = ""  # "" if nothing is: the tag is sent
    pin: Distribution | None = None  # the digest to use
    is_enough: bool = True  # whether it can be deployed


class _Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """What follows for an image for which the registry returned no digest."""

    warning: str = ""
    refusal: str = ""
    unbuilt: Unbuilt | None = None


def _without_digest(
    image: str,
    reason: StackError,
    known: _Known,
    build: Buildable | None,
    observed: ObservedStack,
    *,
    has_login: bool,
) -> _Outcome:
    """Decide whether an image without a digest is built, refused, or deployed with a warning."""
    has_digest = known.is_enough and bool(known.text)
    if reason.code == "image-denied" and not has_digest:
        denial = f"image {image}: {reason}"  # only nodes that happen to have a copy could run it
        return _Outcome(warning=denial) if _is_run(image, observed) else _Outcome(refusal=denial)
    may_push = build is not None and _may_push(image, build, reason)
    text = f"image {image}: its registry gave no digest ({reason})"
    if build is not None and may_push and not known.is_enough:
        why = f", and its registry gave no digest ({reason})" if "/" in image else ""
        missing = f"{build.place}: image {image} is not in the cluster{why}"
        return _Outcome(unbuilt=Unbuilt("missing", missing))
    if not known.is_enough:
        advice = login_advice(str(reason), is_sent=has_login)
        text += f": {advice}" if advice else known.text
        if build is not None:
            text += "; --build builds it, to be used in place of the registry's"
        return _Outcome(refusal=text)
    if known.text:
        return _Outcome(warning=text + known.text)
    warning = _tag_warning(image, reason)
    if build is not None and may_push and not _is_run(image, observed):
        local_only = f"{build.place}: image {image} is on the manager only"
        return _Outcome(warning=warning, unbuilt=Unbuilt("local", local_only))
    return _Outcome(warning=warning)


def _find_known_digest(spec: Json, observed: ObservedStack, local: Local) -> _Known:
    """Look for a digest in the service itself, the stack's other services, and the manager."""
    image = image_of(spec)
    running: dict[str, str] = {}  # digests by service
    for name, service in observed.services.items():
        if running_digest := _digest_of(service["Spec"], image):
            running[name] = running_digest
    if digest := running.get(spec["Name"]):
        return _Known(f": kept as it is, {digest}")  # `plan.updated_spec` keeps the digest
    current = observed.services.get(spec["Name"])
    if current is not None and full_image(image_of(current["Spec"])) == full_image(image):
        return _Known()
    if len(set(running.values())) == 1:
        name, digest = next(iter(running.items()))
        pin = Distribution(digest, platforms_of(observed.services[name]["Spec"]))
        return _Known(f": using {digest}, with which {name} runs", pin)
    local_digests = local(image)
    if local_digests is None:
        return _Known(
            ", and neither the stack nor the manager's engine has one: with --resolve-image never "
            "each node uses its local image of that name or pulls it",
            is_enough=False,
        )
    own = [one.partition("@")[2] for one in local_digests if short_name(one) == short_name(image)]
    if own:
        text = f": using {own[0]}, which the manager's engine has"
        return _Known(text, Distribution(own[0]))
    return _Known()


def _tag_warning(image: str, reason: StackError) -> str:
    """Say what a tag without a digest means; why it has none matters only with a named registry."""
    why = f" ({reason})" if has_registry(image) else ""
    return (
        f"image {image} has no digest from a registry{why}: each node uses its own copy. "
        f"'stack image push {image}' gives all nodes the same one; if they "
        "have it already, deploy with --resolve-image never"
    )


def _may_push(image: str, build: Buildable, reason: StackError) -> bool:
    """Whether an image may be built and pushed to the cluster without ``--build``.

    It may not if a named registry might have the image, as the pushed one would hide that.
    """
    is_absent = any(sign in str(reason).lower() for sign in _NO_SUCH_IMAGE)
    return is_absent or build.policy in _BUILDING_POLICIES or not has_registry(image)


def _is_run(image: str, observed: ObservedStack) -> bool:
    running = (image_of(service["Spec"]) for service in observed.services.values())
    return full_image(image) in map(full_image, running)


def _digest_of(spec: Json, image: str) -> str:
    """Return the digest with which a service runs `image`; "" for another image or no digest."""
    running = image_of(spec)
    known = running.partition("@")[2]
    is_same = full_image(running) == full_image(pinned_image(image, known))
    return known if known and is_same else ""


def short_name(image: str) -> str:
    """The image's name without tag and digest, as engines show it."""
    return full_image(image.partition("@")[0]).rpartition(":")[0]


def image_of(spec: Json) -> str:
    """The image that a service's spec names."""
    return str(spec["TaskTemplate"]["ContainerSpec"]["Image"])


def has_registry(image: str) -> bool:
    """Whether an image's name begins with the address of a registry."""
    host, slash, _ = image.partition("/")
    is_address = "." in host or ":" in host or host == "localhost"
    return bool(slash) and is_address
