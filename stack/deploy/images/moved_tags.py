"""Finds the services with data that a deployment restarts only because a registry's tag has moved.

Compose keeps the image that it has, so a user who pushes web code expects no new database.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress

from stack.deploy.images.image_digests import Pusher, image_of
from stack.deploy.images.pull_policy import policies_in
from stack.deploy.planning.plan import ObservedStack, make_plan, written_storage
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.anonymous_volumes import SERVICE_LABEL
from stack.errors import EngineError
from stack.translate.stack_spec import StackSpec


def moved_tag_warning(
    client: EngineClient, wanted: StackSpec, pinned: StackSpec, observed: ObservedStack, who: Pusher
) -> str:
    """Return a warning about all such services without a ``pull_policy``; "" if there is none."""
    moved = set(_with_new_digest(pinned, observed, who)) - policies_in(wanted).keys()
    if not moved:
        return ""
    kept = {step.name for step in make_plan(wanted, observed, prune=False) if step.action == "keep"}
    names = moved & kept & with_data(client, wanted.services)
    named = [f"{one['Name']} ({image_of(one)})" for one in wanted.services if one["Name"] in names]
    if not named:
        return ""
    return (
        f"a tag has moved in its registry, and only that restarts {', '.join(named)} with another"
        " image on the same data: `pull_policy: missing` keeps a service's image until you run"
        " `stack up -d --pull always`"
    )


def _with_new_digest(pinned: StackSpec, observed: ObservedStack, who: Pusher) -> Iterator[str]:
    """Yield the running services that get another image from a registry."""
    for spec in (one for one in pinned.services if one["Name"] in observed.services):
        digest = image_of(spec).partition("@")[2]
        former = image_of(observed.services[spec["Name"]]["Spec"]).partition("@")[2]
        if digest and former and digest != former and not who(digest):
            yield spec["Name"]


def with_data(client: EngineClient, specs: Iterable[Json]) -> set[str]:
    """Return the services that write to lasting storage, or have written to an image's VOLUME."""
    names = {spec["Name"] for spec in specs if written_storage(spec)}
    with suppress(EngineError):  # Docker Swarm has no such list
        written = (one for one in client.volumes()["Volumes"] if one.get("Content") == "written")
        names.update((one.get("Labels") or {}).get(SERVICE_LABEL, "") for one in written)
    return names
