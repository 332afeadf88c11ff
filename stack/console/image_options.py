"""The options --resolve-image and --with-registry-auth: pin images to digests, send logins.

`stack.deploy.images.image_digests` does the work.
"""

import os
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial

import click
import msgspec

from stack.console.build_node import building_engine
from stack.console.command_context import print_warnings
from stack.console.option_groups import option_group
from stack.console.project import report
from stack.console.terminal import say
from stack.deploy.images import image_digests, pulled_tags
from stack.deploy.images.database_images import DatabaseImages
from stack.deploy.images.pull_policy import SPARING, Pull, SparingLookup, data_lookup, policies_in
from stack.deploy.images.registry_lookup import Query, RegistryLookup
from stack.deploy.planning.plan import ObservedStack
from stack.deploy.planning.step_images import observed_steps, step_specs, with_step_images
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, stack_in
from stack.engine.registry_logins import RegistryLogins
from stack.errors import StackError
from stack.translate.object_names import full_image
from stack.translate.stack_spec import StackSpec
lazy from stack.deploy.building.build import pin_images, why_not_built  # few deployments build


class ImageOptions(msgspec.Struct, frozen=True):
    """The values of the options."""

    resolve: image_digests.ResolveImage | None  # None is "always", unless a pull_policy says less
    with_login: bool
    strict: bool = False  # an unreachable registry is an error
    is_dry: bool = False  # an image that is not built yet is no error
    may_build: bool = True  # images that the cluster lacks may be built
    stores: bool = False  # --store-images: lookups use logins, even if services get none
    is_for_run: bool = False  # builds are for a one-off task, and no deployment takes them
    pull: Pull = "policy"  # --pull of `up` and `run`
    build_only: tuple[str, ...] = ()  # services; with --build-only, no others are built anew
    data_from: str = ""  # the stack from which a preview's databases get their data and images

    def logins(self, services: Iterable[Json]) -> dict[str, str]:
        """The encoded registry login of each service, by the service's name."""
        if not self.with_login:
            return {}
        known = RegistryLogins(os.environ, lambda text: report([text], strict=False))
        found = {spec["Name"]: known.encoded(image_digests.image_of(spec)) for spec in services}
        return {name: login for name, login in found.items() if login}

    def of_one(self, client: EngineClient, spec: Json, *, is_new: bool) -> tuple[Json, str]:
        """Pin the image of a service if it `is_new`; also returns the login to send, or ""."""
        named = {**spec, "Name": spec.get("Name", "")}
        logins = self.logins([named])
        stack = stack_in(spec)
        lookup = RegistryLookup(client, stack)
        nothing = ObservedStack(services={}, network_ids={})
        resolve = (self.resolve or "always") if is_new else "never"
        resolved = image_digests.resolve_images(
            [named], nothing, resolve, logins, lookup, image_digests.engine_lookup(client)
        )
        self.report(resolved, ())
        (pinned,) = resolved.services
        return pinned, logins.get(named["Name"], "")

    def report(self, resolved: image_digests.Resolved, printed: Collection[str]) -> None:
        """Print the warnings and remarks that are not in `printed`.

        Raises:
            StackError: an image has no digest.
        """
        missing = (one for one in resolved.unbuilt.values() if one.kind == "missing")
        unbuilt = [f"{one.text}: add --build, or run `stack build --push`" for one in missing]
        refused = list(resolved.refused)
        would_be_built = self.is_dry and self.may_build
        if not would_be_built:
            refused += unbuilt
        report((text for text in resolved.warnings if text not in printed), strict=self.strict)
        if refused:
            raise StackError("\n".join(refused))
        for remark in resolved.remarks:
            if remark.text in printed:
                continue
            if remark.is_warning:
                print_warnings([remark.text])
            else:
                say(remark.text, err=True)


Supply = Callable[[Mapping[str, image_digests.Unbuilt]], Mapping[str, image_digests.Distribution]]


class _Pinned(msgspec.Struct, frozen=True):
    """A stack as its files describe it, its pinned services and steps, and what ran before."""

    wanted: StackSpec
    specs: Sequence[Json]
    observed: ObservedStack
    follows_pulls: bool


class StackPinning:
    """Pins the images of one stack. It asks a registry once per image, and repeats no message."""

    def __init__(
        self, choice: ImageOptions, client: EngineClient, supply: Supply | None = None
    ) -> None:
        """Call `supply` once, with the images that the project can build and the cluster lacks."""
        self._supply = supply
        self._supplied: Mapping[str, image_digests.Distribution] = {}
        self.logins = choice.logins
        self._choice = msgspec.structs.replace(choice, with_login=True) if choice.stores else choice
        self._client = client
        self.refresh()
        self._pusher_of = image_digests.pusher_lookup(client)
        self._printed: set[str] = set()
        self._pulls_of = cache(partial(pulled_tags.PulledTags, client))
        self._last: _Pinned | None = None

    def refresh(self) -> None:
        """Clear the cached digests, as tags may have moved."""
        self._lookups: SparingLookup | None = None
        self._lookup_logins: dict[str, str] | None = None
        self._local = image_digests.engine_lookup(self._client)

    def expect(self, wanted: StackSpec, observed: ObservedStack) -> None:
        """Announce the requests of `pinned`; only the services have to be observed."""
        observed = _with_steps(observed)
        is_first = self._lookups is None
        lookups = self._lookups_for(wanted, observed)
        policies = self._policies(wanted, observed)
        asking = self._asking(wanted, observed)
        is_sparing = self._choice.pull in SPARING
        sparing = [spec for spec in asking if is_sparing or spec["Name"] in policies]
        lookups.pushed.expect(Query(image_digests.image_of(spec), "") for spec in sparing)
        lookups.anywhere.expect(
            self._queries(wanted, [spec for spec in asking if spec not in sparing])
        )
        if is_first:  # a new image without a digest is looked for in the manager's engine
            new = (one for one in asking if image_digests.needs_lookup(one, observed, "changed"))
            self._client.read_ahead(*(partial(self._local, image_digests.image_of(s)) for s in new))

    def pinned(self, wanted: StackSpec, observed: ObservedStack) -> StackSpec:
        """Return the stack with pinned images, and print which images come from a new source.

        Images that the cluster lacks are first built through `supply`, if that was given. Warnings
        name the registries that do not respond.

        Raises:
            ComposeError: a registry does not respond, and --strict is set.
            StackError: an image has no digest.
        """
        choice = self._choice
        if self._supplied:
            wanted = pin_images(wanted, self._supplied)
        built = image_digests.buildable_images(wanted)
        specs = _services_and_steps(wanted)
        with_steps = _with_steps(observed)
        lookups = self._lookups_for(wanted, with_steps)
        asking = self._asking(wanted, with_steps)
        with self._client.reading_ahead():
            self.expect(wanted, observed)
            policies = self._policies(wanted, with_steps)
            spared = lookups.by_policy(asking, policies, self._client.now_s)
            queries = self._queries(wanted, [spec for spec in asking if spec["Name"] not in spared])
            is_sparing = choice.pull in SPARING
            lookups.anywhere.expect(
                query for query in queries if not is_sparing or lookups.asks_registry(query.image)
            )
            resolved = image_digests.resolve_images(
                specs,
                with_steps,
                choice.resolve or "always",
                self._logins_for_lookups(wanted),
                lookups.find if is_sparing else lookups.anywhere,
                self._local,
                built,
                spared,
            )
        if resolved.unbuilt and self._supply is not None and not resolved.refused:
            self._supplied = self._supply(resolved.unbuilt)
            self._supply = None
            return self.pinned(wanted, observed)
        if choice.is_dry and choice.may_build:
            self._announce(resolved.unbuilt)
        choice.report(resolved, self._printed)
        self._printed.update(resolved.warnings, (remark.text for remark in resolved.remarks))
        self._print_new_origins(wanted.name, specs, resolved.services, with_steps)
        number = len(wanted.services)
        services = resolved.services[:number]
        steps = resolved.services[number:]
        pinned = msgspec.structs.replace(
            wanted, services=tuple(with_step_images(spec, steps) for spec in services)
        )
        follows_pulls = bool(_following_pulls(wanted, lookups.databases))
        self._last = _Pinned(wanted, resolved.services, with_steps, follows_pulls)
        return pinned

    def _print_new_origins(
        self, stack: str, specs: Sequence[Json], pinned: Sequence[Json], observed: ObservedStack
    ) -> None:
        changes = list(image_digests.changed_digests(specs, pinned, observed))
        digests = {digest for change in changes for digest in (change.new, change.former) if digest}
        with self._client.reading_ahead(
            *(partial(self._pusher_of, one) for one in sorted(digests))
        ):
            lines = list(image_digests.new_origins(stack, changes, self._pusher_of))
        for line in lines:
            if line not in self._printed:
                say(line, err=True)
                self._printed.add(line)

    def note_pulls(self, wanted: StackSpec, observed: ObservedStack) -> None:
        """Look up each tag that is held back until a pull, and let deployments take a new image."""
        observed = _with_steps(observed)
        lookups = self._lookups_for(wanted, observed)
        specs = _following_pulls(wanted, lookups.databases)
        if not specs:
            return
        logins = self.logins(specs)
        lookups.anywhere.expect(
            Query(image_digests.image_of(spec), logins.get(spec["Name"], "")) for spec in specs
        )
        newest = {}
        for spec in specs:
            tag = pulled_tags.tag_of(spec)
            result = lookups.anywhere(image_digests.image_of(spec), logins.get(spec["Name"], ""))
            if isinstance(result, image_digests.Distribution):
                if not result.is_pushed:  # deployments take a pushed image in any case
                    newest[tag] = result.digest
            elif spec["Name"] in observed.services:  # `pinned` reports the others
                print_warnings([f"image {tag} is kept, as its registry gave no digest ({result})"])
        pulls = self._pulls_of(wanted.name)
        try:
            pulls.write(pulled_tags.after_pull(pulls.read(), newest, observed))
        except OSError as error:
            text = (
                f"{pulls.path} cannot be written ({error.strerror}), so a deployment will not know"
                " of this pull: 'stack up -d --pull always SERVICE' takes a newer image"
            )
            print_warnings([text])

    def forget_deployed_pulls(self) -> None:
        """Drop the notes of `note_pulls` that the stack of the last call of `pinned` has served."""
        last = self._last
        if last is None or last.wanted.keeps_existing or not last.follows_pulls:
            return
        pulls = self._pulls_of(last.wanted.name)
        with suppress(OSError):  # a note that stays is not for the images that run now
            pulls.write(pulled_tags.after_deployment(pulls.read(), last.specs, last.observed))

    def _asking(self, wanted: StackSpec, observed: ObservedStack) -> list[Json]:
        """Return the services and steps for which ``--resolve-image`` wants a digest."""
        resolve = self._choice.resolve or "always"
        specs = _services_and_steps(wanted)
        return [spec for spec in specs if image_digests.needs_lookup(spec, observed, resolve)]

    def _logins_for_lookups(self, wanted: StackSpec) -> dict[str, str]:
        """Return the logins by service; they are read once, as a helper may make new ones."""
        if self._lookup_logins is None:
            self._lookup_logins = self._choice.logins(_services_and_steps(wanted))
        return self._lookup_logins

    def _queries(self, wanted: StackSpec, specs: Sequence[Json]) -> list[Query]:
        logins = self._logins_for_lookups(wanted)
        return [Query(image_digests.image_of(spec), logins.get(spec["Name"], "")) for spec in specs]

    def _policies(self, wanted: StackSpec, observed: ObservedStack) -> dict[str, str]:
        """Return each ``pull_policy`` that neither an option nor ``stack pull`` has overruled."""
        if self._choice.pull != "policy":
            return {}
        databases = self._lookups_for(wanted, observed).databases
        policies = policies_in(wanted, databases)
        if self._choice.resolve == "always":  # with "never", no node would fetch a newer image
            return {name: policy for name, policy in policies.items() if policy == "never"}
        for spec in _following_pulls(wanted, databases):
            if pulled_tags.is_pulled(spec, self._pulls_of(wanted.name).read(), observed):
                del policies[spec["Name"]]
        return policies

    def _lookups_for(self, wanted: StackSpec, observed: ObservedStack) -> SparingLookup:
        if self._lookups is None:
            built = image_digests.buildable_images(wanted)
            self._lookups = self._new_lookups(wanted.name, built, observed)
        return self._lookups

    def _new_lookups(
        self, stack: str, built: Collection[str], observed: ObservedStack
    ) -> SparingLookup:
        choice = self._choice
        lookup = partial(RegistryLookup, self._client, stack, built, is_for_run=choice.is_for_run)
        known = self._client.stack_images(stack, choice.data_from)
        databases = known.get("Databases") or ()
        return SparingLookup(
            choice.pull,
            lookup(is_pushed=True),
            lookup(),
            observed,
            self._local,
            data_lookup(known.get("DataImages") or (), built),
            DatabaseImages(
                one for one in databases if full_image(one["Image"].partition("@")[0]) not in built
            ),
        )

    def _announce(self, unbuilt: Mapping[str, image_digests.Unbuilt]) -> None:
        """Say which images a deployment would build, or why it could not."""
        for image, one in unbuilt.items():
            if one.kind == "local":
                continue
            if obstacle := why_not_built(self._client, image, building_engine):
                report([f"{one.text}, {obstacle}"], strict=False)
            else:
                say(f"{one.text}: stack deploy builds and pushes it", err=True)


def _services_and_steps(wanted: StackSpec) -> tuple[Json, ...]:
    steps = (step for spec in wanted.services for step in step_specs(spec))
    return (*wanted.services, *steps)


def _with_steps(observed: ObservedStack) -> ObservedStack:
    known = {**observed.services, **observed_steps(observed.services.values())}
    return msgspec.structs.replace(observed, services=known)


def _following_pulls(wanted: StackSpec, databases: DatabaseImages) -> list[Json]:
    policies = policies_in(wanted, databases)
    specs = _services_and_steps(wanted)
    return [spec for spec in specs if pulled_tags.follows_pulls(spec, policies)]


def _service_names(_: click.Context, __: click.Parameter, lists: Sequence[str]) -> tuple[str, ...]:
    return tuple(name.strip() for text in lists for name in text.split(","))


build_only_option = click.option(
    "--build-only",
    multiple=True,
    metavar="SERVICE,...",
    callback=_service_names,
    help="Like --build, but only for these services. The others keep their images, unless the "
    "cluster lacks them.",
)
login_option = click.option(
    "--with-registry-auth",
    "with_login",
    is_flag=True,
    help="Send your registry logins (from docker login) to the nodes that pull the images.",
)
IMAGE_OPTIONS = (
    click.option(
        "--resolve-image",
        "resolve",
        type=click.Choice(("always", "changed", "never")),
        help="Pin images to their registry digests: always, only new and changed images, or "
        "never. Fails if a new image has no digest, unless the manager has the image locally. "
        "Default: always, except for databases and where a pull_policy says otherwise.",
    ),
    login_option,
)

image_options = option_group("images", ImageOptions, *IMAGE_OPTIONS)
