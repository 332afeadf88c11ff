"""Finds the databases among a stack's services, and the images with which they have served.

The managers also recognize a database by its data, and remember those that were removed
(`cluster.commands.images.database_images`). `pull_policy` keeps these images.
"""

from collections.abc import Iterable, Iterator

from stack.deploy.images.image_digests import image_of
from stack.deploy.planning.plan import written_storage
from stack.engine.payloads import Json
from stack.engine_api.databases import role_of
from stack.translate.object_names import full_image


class DatabaseImages:
    """The databases that the managers know in a stack."""

    def __init__(self, records: Iterable[Json] = ()) -> None:
        """Take the ``Databases`` of `EngineClient.stack_images`, with the preferred ones first."""
        self._records = tuple(records)

    def is_database(self, spec: Json) -> bool:
        """Whether a service that is no job runs a database, perhaps under a new name."""
        container = spec["TaskTemplate"]["ContainerSpec"]
        command = (*(container.get("Command") or ()), *(container.get("Args") or ()))
        role = role_of(image_of(spec), command)
        if role != "unknown":
            return role == "server"
        return any(any(_kinship(spec, record)) for record in self._with_tag_of(spec))

    def former(self, spec: Json) -> Json | None:
        """Return the database with a service's tag that has its name, else its data, else any."""
        return max(self._with_tag_of(spec), key=lambda one: _kinship(spec, one), default=None)

    def _with_tag_of(self, spec: Json) -> Iterator[Json]:
        tag = full_image(image_of(spec))
        return (one for one in self._records if full_image(one["Image"].partition("@")[0]) == tag)


def _kinship(spec: Json, record: Json) -> tuple[bool, bool]:
    """Return whether a service has the name of a database, and whether it writes to its volumes."""
    has_name = record["Service"] == spec["Name"]
    return has_name, not written_storage(spec).isdisjoint(record["Volumes"])
