"""Applies the ``x-stack`` keys of a path's mounts to its volume, and lets replicas share it."""

from msgspec.structs import replace

from stack.engine_api.well_known import SHARED
from stack.project_files.layout import InVolume, Layout
from stack.project_files.uses import fits_one_node, has_replicas
from stack.translate.object_names import full_name


def with_keys(layout: Layout, local: str, held: InVolume) -> InVolume:
    """Return a path's volume with the role and the backup policy that its mounts ask for.

    Without a role, replicas share the volume as they would on one machine. Conflicts between the
    mounts, or with a declared volume, are added to the layout as errors.
    """
    uses = layout.uses_of(local)
    volume = held.volume
    shown = layout.shown(local)
    own = [one for one in uses if layout.holder_of(one.local) == local]
    keyed = [one for one in own if one.wants_volume] or [
        one for one in own if one.path.policy_members
    ][:1]
    for use in keyed:
        volume = replace(
            volume,
            role=use.path.role,
            policy=use.path.policy,
            policy_members=use.path.policy_members,
        )
        if (use.path.role, use.path.policy) != (keyed[0].path.role, keyed[0].path.policy):
            text = f"{keyed[0].path.key} has other keys for the volume of {shown}"
            layout.say("error", use, text, "write them at one mount only")
    known = layout.known(held)
    is_many = any(has_replicas(one.service) for one in uses) or bool(known and known.is_shared)
    spread = next((one for one in uses if not fits_one_node(one.service)), None)
    if spread and not volume.role:
        text = f"{spread.service.name} runs on several nodes, and each has a {shown} of its own"
        instead = "add :ro if it is only read, or x-stack: {scratch: true} if it is only a cache"
        layout.say("warning", spread, text, instead, news=held.name not in layout.facts.mounted)
    elif is_many and not volume.role:
        volume = replace(volume, role=SHARED)
    if any(full_name(layout.compose.name, v) == held.name for v in layout.compose.volumes.values()):
        text = f"{shown} becomes the volume {volume.key}, which the file declares too"
        layout.say("error", uses[0], text, "rename that volume, or mount it here")
    return replace(held, volume=volume)
