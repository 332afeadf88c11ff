"""Applies the options of ``stack up`` that change which services a deployment sends, and how.

`stack.deploy.planning.plan` acts on the two members of the stack that they set.
"""

import json
from collections.abc import Collection, Mapping, Sequence

import click
import msgspec
from msgspec.structs import replace

from stack.console.option_groups import option_group, repeated_option
from stack.deploy.job_triggers import is_manual_job
from stack.engine.payloads import Json
from stack.engine_api.extensions import dependencies_of, label_json
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.errors import UsageError
from stack.translate.object_names import scoped
from stack.translate.stack_spec import StackSpec


class UpChoices(msgspec.Struct, frozen=True, kw_only=True):
    """The values of the options; `scales` has the replicas by the services' short names."""

    scales: Mapping[str, int]
    no_recreate: bool
    remove_orphans: bool

    def applied_to(self, wanted: StackSpec) -> StackSpec:
        """Return the stack as these options change it.

        Raises:
            UsageError: they cannot be applied to this stack.
        """
        if self.no_recreate and wanted.take_overs:
            raise UsageError(
                f"--no-recreate: {wanted.take_overs[0].path} is to become a volume, which needs new"
                " containers: leave out --no-recreate once"
            )
        specs = {spec["Name"]: spec for spec in wanted.services}
        for service, replicas in self.scales.items():
            name = scoped(wanted.name, service)
            if name not in specs:
                known = ", ".join(one.removeprefix(f"{wanted.name}_") for one in specs)
                raise UsageError(f"--scale: no such service: {service}; this command has {known}")
            if replicas and is_manual_job(specs[name]):
                raise UsageError(f"--scale: {service} is a job: 'stack run {service}' runs it")
            specs[name] = {**specs[name], "Mode": _scaled(service, specs[name]["Mode"], replicas)}
        return replace(
            wanted,
            services=tuple(specs.values()),
            keeps_existing=self.no_recreate,
            keeps_disabled=self.remove_orphans,
        )


def without_waiting(wanted: StackSpec, deployed: Collection[str]) -> StackSpec:
    """Return a stack for --no-deps, whose services start without dependencies that do not exist.

    The cluster would hold them back until those are deployed. `deployed` has full names.
    """
    existing = {*deployed, *(spec["Name"] for spec in wanted.services)}
    specs = []
    for spec in wanted.services:
        labels = dict(spec["Labels"])
        if missing := dependencies_of(labels).keys() - existing:
            document = json.loads(labels[EXTENSION_LABEL])
            for name in missing:
                document["depends_on"][name]["required"] = False
            labels[EXTENSION_LABEL] = label_json(document)
        specs.append({**spec, "Labels": labels})
    return replace(wanted, services=tuple(specs))


def parse_scale(text: str) -> tuple[str, int]:
    """Split SERVICE=REPLICAS."""
    name, sign, number = text.rpartition("=")
    if not sign or not name or not (number.isascii() and number.isdigit()):
        raise UsageError(f"invalid scale {text!r}: expected SERVICE=REPLICAS, such as web=5")
    return name, int(number)


def _scaled(service: str, mode: Json, replicas: int) -> Json:
    if "Replicated" in mode:
        return {"Replicated": {"Replicas": replicas}}
    if "ReplicatedJob" in mode:
        return {"ReplicatedJob": {"MaxConcurrent": max(replicas, 1), "TotalCompletions": replicas}}
    raise UsageError(
        f"--scale: {service} is global, so it has one task on each node: remove its deploy.mode"
    )


def _choices(*, scale: Sequence[str], no_recreate: bool, remove_orphans: bool) -> UpChoices:
    scales = dict(map(parse_scale, scale))
    return UpChoices(scales=scales, no_recreate=no_recreate, remove_orphans=remove_orphans)


choice_options = option_group(
    "choices",
    _choices,
    repeated_option(
        "--scale SERVICE=REPLICAS",
        "Run so many replicas, until a deployment without this option. Repeatable.",
    ),
    click.option(
        "--no-recreate",
        is_flag=True,
        help="Only start and scale the services that exist; do not apply other changes to them.",
    ),
    click.option(
        "--remove-orphans",
        is_flag=True,
        help="After success, remove the services that are no longer in the file. Unlike --prune, "
        "it keeps those of disabled profiles.",
    ),
)
