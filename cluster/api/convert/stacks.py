"""Converts stacks and their revisions for the extension ``/stacks``."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import msgspec

from cluster.api.convert.objects import rfc3339
from cluster.api.convert.services import service_spec_json
from cluster.commands.deployments.leases import held_lease
from cluster.commands.deployments.previews import nodes_to_clean
from cluster.commands.deployments.unreported_rollbacks import has_unreported_rollback
from cluster.commands.images.data_images import data_images
from cluster.commands.images.database_images import database_images
from cluster.commands.stack_revisions import has_drifted, inputs_of, services_of_stack
from cluster.model.images.data_image import DataImage
from cluster.model.services.service import ServiceSpec
from cluster.model.spec_struct import kept
from cluster.model.stack import Rollout, StackRevision
from cluster.model.units import Timestamp, after
from cluster.store.backup_pins import pins_of_revision
from cluster.store.previews import preview_of
from cluster.store.state import ClusterState
from stack.engine_api.project_files import path_versions
from stack.engine_api.redaction import without_values


def stack_json(
    state: ClusterState, name: str, services: Iterable[str], now: Timestamp
) -> dict[str, Any]:
    """Return a stack: its present revision, the names of its services, and its lease.

    `HasDrifted` is set if its services differ from the revision, and `HasUnreportedRollback` while
    the doctor warns of a rollback. `LacksDefaultBackups` is set until a deployment has told which
    backups the files decline. `Rollout` is the last deployment with its result.
    """
    stack = state.stack_by_name(name)
    shown: dict[str, Any] = {
        "Name": name,
        "Revision": stack.revision if stack else 0,
        "Services": sorted(services),
    }
    if has_drifted(state, name):
        shown["HasDrifted"] = True
    if has_unreported_rollback(state, name):
        shown["HasUnreportedRollback"] = True
    if not all(one.has_default_backups for one in state.services.each("stack", name)):
        shown["LacksDefaultBackups"] = True
    if stack is not None and stack.rollout is not None:
        shown["Rollout"] = rollout_json(stack.rollout)
    if preview := preview_json(state, name):
        shown["Preview"] = preview
    if lease := held_lease(stack, now):
        shown["Lease"] = {  # without its token
            "Holder": lease.holder,
            "Since": rfc3339(lease.since),
            "Until": rfc3339(lease.until),
        }
    return shown


def inputs_json(state: ClusterState, name: str) -> dict[str, Any]:
    """Return the names of the files and variables with which a stack was deployed, or null."""
    return {"Inputs": msgspec.to_builtins(inputs_of(state, name))}


def images_json(state: ClusterState, name: str) -> dict[str, Any]:
    """Return the images of a stack's databases, and those that it needs without a service."""
    stack = state.stack_by_name(name)
    return {
        "Databases": [_image_json(one) for one in database_images(state, name)],
        "DataImages": [_image_json(one) for one in data_images(state) if one.stack == name],
        "ProfileImages": list(stack.profile_images if stack else ()),
    }


def copied_databases_json(state: ClusterState, source: str, preview: str) -> list[dict[str, Any]]:
    """Return the databases of a stack under the names that they have in a preview of its data."""
    return [
        _image_json(one) | {"Service": preview + one.service.removeprefix(source), "Volumes": []}
        for one in database_images(state, source)
    ]


def _image_json(record: DataImage) -> dict[str, Any]:
    return {
        "Service": record.service,
        "Image": record.image,
        "Platforms": [{"Architecture": one.architecture, "OS": one.os} for one in record.platforms],
        "Volumes": list(record.volumes),
    }


def preview_json(state: ClusterState, name: str) -> dict[str, Any] | None:
    """Return the member ``Preview`` of a stack, None for an ordinary stack.

    One that is being removed has `EndedAt`, and in `AbsentNodes` the nodes that it waits for.
    `IsRemoved` says that nothing else is left to do, and `Error` why the removal does not go on.
    """
    preview = preview_of(state, name)
    if preview is None:
        return None
    shown: dict[str, Any] = {
        "CreatedAt": rfc3339(preview.began_at),
        "Lifetime": preview.lifetime_ns,
        "ExpiresAt": rfc3339(preview.expires_at),
    }
    if preview.data_from or preview.is_filling:
        shown["HasCopiedData"] = True
    if preview.has_ended:
        nodes = nodes_to_clean(state, preview)
        absent = sorted(node.shown_name for node in nodes if node.status.state != "ready")
        shown |= {
            "EndedAt": rfc3339(preview.ended_at),
            "AbsentNodes": absent,
            "IsRemoved": preview.is_only_on_nodes and len(absent) == len(nodes),
            "Error": preview.error,
        }
    return shown


def revision_json(state: ClusterState, revision: StackRevision) -> dict[str, Any]:
    """Return a revision without the specs of its services: its objects by name.

    `ProjectFiles` has the mounted paths of the project, each with a text that changes with its
    content.
    """
    secrets = [one.spec for one in map(state.secrets.get, revision.secrets) if one]
    paths = dict(pair for one in secrets for pair in path_versions(one.name, one.labels).items())
    configs = (state.configs.get(one) for one in revision.configs)
    commit = revision.inputs.commit if revision.inputs is not None else None
    return {
        "Number": revision.number,
        "CreatedAt": rfc3339(revision.meta.created_at),
        "Author": revision.author,
        "Message": revision.message,
        **kept(Commit=commit and msgspec.to_builtins(commit) | {"Text": str(commit)}),
        "Services": [{"Name": spec.name, "Image": spec.image} for spec in revision.services],
        "Networks": [network.spec.name for network in revision.networks],
        "Secrets": sorted(secret.name for secret in secrets),
        "Configs": sorted(config.spec.name for config in configs if config),
    } | ({"ProjectFiles": dict(sorted(paths.items()))} if paths else {})


def backups_json(state: ClusterState, revision: StackRevision) -> dict[str, Any]:
    """Return the member ``Backups`` of a revision if it has any; `state` must be the whole one."""
    backups = [
        {
            "Occasion": pin.occasion,
            "TakenAt": rfc3339(min(pin.moments.values())),
            "KeptUntil": rfc3339(pin.until),
            "Volumes": sorted(pin.moments),
            "HasSucceeded": pin.has_succeeded,
        }
        for pin in pins_of_revision(state, revision)
    ]
    return {"Backups": backups} if backups else {}


def full_revision_json(state: ClusterState, revision: StackRevision) -> dict[str, Any]:
    """Return a revision with the specs of its services.

    `ChangedVariables` names the variables whose values the revision changed, by service, also for
    callers who do not see the values. `ChangedHidden` has the places of other changes that such
    callers cannot see, such as a password in a command.
    """
    specs = [service_spec_json(spec) for spec in revision.services]
    former = [one for one in state.revisions_of(revision.stack) if one.number < revision.number]
    changes = _changes(former[-1].services if former else (), revision.services)
    return revision_json(state, revision) | {"Specs": specs, **changes}


def compared_with_present(state: ClusterState, revision: StackRevision) -> dict[str, Any]:
    """Return a revision beside the present services of its stack: what a rollback would change.

    `PresentSpecs` has the specs of the present services. `ChangedVariables` and `ChangedHidden`
    compare the revision with these specs.
    """
    present = [one.spec for one in services_of_stack(state, revision.stack)]
    return full_revision_json(state, revision) | {
        "PresentSpecs": [service_spec_json(spec) for spec in present],
        **_changes(present, revision.services),
    }


def _changes(before: Sequence[ServiceSpec], after: Sequence[ServiceSpec]) -> dict[str, Any]:
    old = {spec.name: spec for spec in before}
    hidden = {}
    for spec in after:
        if old.get(spec.name, spec) != spec:
            both = service_spec_json(old[spec.name]), service_spec_json(spec)
            if places := list(_hidden_changes(*both, *map(without_values, both))):
                hidden[spec.name] = places
    return {"ChangedVariables": _changed_variables(before, after), "ChangedHidden": hidden}


def _hidden_changes(old: Any, new: Any, old_shown: Any, new_shown: Any) -> Iterator[list[str]]:
    """Yield the paths of members that differ only in what is not shown, without variables."""
    if isinstance(old_shown, dict) and isinstance(new_shown, dict):
        for key in sorted((old.keys() & new.keys()) - {"Env"}):
            for path in _hidden_changes(old[key], new[key], old_shown[key], new_shown[key]):
                yield [key, *path]
    elif old != new and old_shown == new_shown:
        yield []


def _changed_variables(
    before: Iterable[ServiceSpec], after: Iterable[ServiceSpec]
) -> dict[str, list[str]]:
    """Return the variables that services have before and after with different values."""
    old = {spec.name: _variables(spec) for spec in before}
    found = {}
    for spec in after:
        known = old.get(spec.name, {})
        names = [key for key, value in _variables(spec).items() if known.get(key, value) != value]
        if names:
            found[spec.name] = names
    return found


def _variables(spec: ServiceSpec) -> dict[str, str]:
    return dict(one.partition("=")[::2] for one in spec.task_template.container.env)


def rollout_json(rollout: Rollout) -> dict[str, Any]:
    """Return the state of a deployment, and why it has failed if it has."""
    shown: dict[str, Any] = {
        "Revision": rollout.revision,
        "Former": rollout.former,
        "State": rollout.outcome,
        "OnFailure": rollout.on_failure,
        "Stable": rollout.stable_ns,
        "Author": rollout.author,
        "Since": rfc3339(rollout.began_at),
    }
    if rollout.revision == rollout.former and len(rollout.services) == 1:
        shown["Service"] = rollout.services[0]  # only this one was updated
    if rollout.is_pending:
        shown["Until"] = rfc3339(after(rollout.began_at, rollout.timeout_ns))
    if rollout.failure:
        shown |= {
            "Failure": rollout.failure,
            "Reason": rollout.reason,
            "Task": rollout.task_id,
            "Kept": list(rollout.kept),
            "IsLeft": rollout.is_left,
        }
    return shown
