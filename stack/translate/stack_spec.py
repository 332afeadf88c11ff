"""Translates a project to the requests of the Engine API that create its objects."""

from collections.abc import Callable, Mapping

import msgspec

from stack.compose.tree import Mapping as Tree
from stack.compose.tree import Notice
from stack.compose.types import Compose, DeclaredObject
from stack.engine.payloads import Json
from stack.engine_api.built_images import MAX_IMAGE_LENGTH, MAX_PROFILE_IMAGES
from stack.engine_api.losses import Loss
from stack.engine_api.path_records import PathRecord
from stack.translate.companion_roles import add_roles
from stack.translate.networks import link_aliases, network_request
from stack.translate.object_names import full_name, is_predefined, scoped
from stack.translate.preparation import prepared
from stack.translate.secrets_configs import object_request
from stack.translate.service import service_spec
from stack.translate.volume_policies import without_failover


class FirstFill(msgspec.Struct, frozen=True, kw_only=True):
    """A path too large for an archive, which `first_fills` sends to a volume once."""

    volume: str
    path: str  # relative to the project's directory
    source: str  # absolute, on this machine
    place: str  # of a mount in the compose files, for errors
    without: tuple[str, ...] = ()  # paths below it, relative to it, with data of their own
    deployer: tuple[int, int] | None = None  # the user and group that own the compose file


class TakeOver(msgspec.Struct, frozen=True, kw_only=True):
    """A directory or file on a node that becomes a volume in place; see `path_table`.

    With `replaces`, the data that the volume has now is kept under another name.
    """

    volume: str
    path: str  # relative to the project's directory
    node_id: str
    directory: str
    is_file: bool
    replaces: bool
    place: str  # of a mount in the compose files, for errors


class PathTable(msgspec.Struct, frozen=True, kw_only=True):
    """The records of what each mounted path of a project is: files, a volume or a bind mount.

    `stored` is what the cluster has, and `before` and `after` are the records before and after the
    deployment. If the cluster has no table for the stack, `stored` is None, and `before` is derived
    from its bind mounts.
    """

    stored: tuple[PathRecord, ...] | None
    before: tuple[PathRecord, ...]
    after: tuple[PathRecord, ...]


class StackSpec(msgspec.Struct, frozen=True):
    """The described stack: requests that create its objects, without IDs of the cluster."""

    name: str
    networks: tuple[Json, ...]  # bodies of POST /networks/create
    external_networks: tuple[str, ...]  # must exist already, cluster-wide
    services: tuple[Json, ...]  # bodies of POST /services/create, without IDs of their files
    secrets: tuple[Json, ...] = ()  # bodies of POST /secrets/create
    external_secrets: tuple[str, ...] = ()  # must exist already
    configs: tuple[Json, ...] = ()  # bodies of POST /configs/create
    external_configs: tuple[str, ...] = ()  # must exist already
    notes: tuple[Notice, ...] = ()  # values that are not applied as they stand
    built_images: tuple[str, ...] = ()  # as in `Compose`
    has_new_images: bool = False  # this command has built some of those
    disabled: tuple[str, ...] = ()  # full names of the services whose profiles are not enabled
    profile_images: tuple[str, ...] = ()  # as in `Compose`, as far as the managers take them
    pre_deploy: tuple[str, ...] = ()  # full names of the jobs that run before the other services
    no_failover: tuple[str, ...] = ()  # the volumes whose files say ``failover_after: never``
    keeps_disabled: bool = False  # a prune leaves those services, and what they use
    keeps_existing: bool = False  # services that exist are only started and scaled
    recreated: frozenset[str] = frozenset()  # services that get new tasks even without a change
    first_fills: tuple[FirstFill, ...] = ()
    take_overs: tuple[TakeOver, ...] = ()
    path_table: PathTable | None = None  # None if the project or the managers have none
    send_packs: Callable[[], None] | None = None  # stores the files of large paths on the managers
    created_paths: frozenset[str] = frozenset()  # sources of bind mounts to create on this node
    seen_storage: frozenset[str] | None = None  # what was mounted when its paths were decided
    withheld: Mapping[str, tuple[Loss, ...]] = {}  # by volume, edited files that do not arrive
    preview_lifetime_s: float = 0  # as in `Compose`
    has_preview_begun: bool = False  # so a deployment must not begin another
    losses: tuple[Loss, ...] = ()  # that are known before the cluster is compared
    tree: Tree | None = None  # the merged files, where errors are to name lines


def stack_spec(compose: Compose, tree: Tree | None = None) -> StackSpec:
    """Translate a project; networks that no service joins are left out.

    Raises:
        ComposeError: what no cluster can do.
    """
    compose, notes = prepared(compose)
    networks, external_networks = _declared(compose, compose.networks, network_request)
    secrets, external_secrets = _declared(compose, compose.secrets, object_request)
    configs, external_configs = _declared(compose, compose.configs, object_request)
    links = link_aliases(compose)
    services = tuple(
        service_spec(compose, one, links.get(one.name, ())) for one in compose.services
    )
    add_roles(compose, services)
    profile_images = [one for one in compose.profile_images if len(one) <= MAX_IMAGE_LENGTH]
    return StackSpec(
        name=compose.name,
        networks=networks,
        external_networks=tuple(name for name in external_networks if not is_predefined(name)),
        services=services,
        secrets=secrets,
        external_secrets=external_secrets,
        configs=configs,
        external_configs=external_configs,
        notes=notes,
        built_images=compose.built_images,
        disabled=tuple(scoped(compose.name, one) for one in compose.disabled),
        profile_images=tuple(profile_images[:MAX_PROFILE_IMAGES]),
        pre_deploy=tuple(
            scoped(compose.name, one.name) for one in compose.services if one.pre_deploy
        ),
        no_failover=without_failover(compose),
        preview_lifetime_s=compose.preview_lifetime_s,
        tree=tree,
    )


def _declared[Declared: DeclaredObject](
    compose: Compose, items: Mapping[str, Declared], request: Callable[[str, Declared], Json]
) -> tuple[tuple[Json, ...], tuple[str, ...]]:
    """The requests for objects, and the names of external ones."""
    own = tuple(request(compose.name, one) for one in items.values() if not one.external)
    return own, tuple(full_name(compose.name, one) for one in items.values() if one.external)
