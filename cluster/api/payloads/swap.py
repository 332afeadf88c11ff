"""Reads a service's settings for swap, which API 1.52 has added, into the extension label.

The extension label holds, as JSON, the settings that the Engine API has no members for. Compose's
``memswap_limit`` and ``mem_swappiness`` are stored there too, so a service has one place for them.
`cluster.api.convert.services` shows them again.
"""

from typing import Any, Final

from msgspec.structs import replace

from cluster.api.payloads.decoding import convert_tree
from cluster.engine.api_version import ApiVersion
from cluster.errors import InvalidArgument
from cluster.model.services.resources import Limits
from cluster.model.spec_struct import Labels, SpecStruct
from cluster.rules.extensions import decode_extensions
from stack.engine_api.extensions import label_text
from stack.engine_api.well_known import EXTENSION_LABEL

_MAX_SWAPPINESS: Final = 100

SWAP_SINCE: Final = ApiVersion(1, 52)
_PLACE: Final = "TaskTemplate.Resources"


class _Resources(SpecStruct, frozen=True, kw_only=True, gc=False):
    limits: Limits = Limits()
    swap_bytes: int | None = None  # beside the memory; -1 is no limit
    memory_swappiness: int | None = None  # -1 is the engine's default


class _Template(SpecStruct, frozen=True, kw_only=True, gc=False):
    resources: _Resources = _Resources()


class _Service(SpecStruct, frozen=True, kw_only=True, gc=False):
    labels: Labels = {}
    task_template: _Template = _Template()


def with_swap_in_label(tree: Any) -> Any:
    """Return a service's spec with its members for swap copied into the extension label.

    Raises:
        InvalidArgument: a value is out of its limits, or the label is invalid.
    """
    service = convert_tree(tree, _Service)
    wanted = service.task_template.resources
    swap = wanted.swap_bytes
    swappiness = wanted.memory_swappiness
    if swap is None and swappiness is None:
        return tree
    before = decode_extensions(service.labels)
    container = before.container
    if swap is not None:
        memory = wanted.limits.memory_bytes
        if swap < -1:
            raise InvalidArgument(f"{_PLACE}.SwapBytes: {swap} is below -1, which means no limit")
        if not memory:
            raise InvalidArgument(f"{_PLACE}.SwapBytes: needs a memory limit: set one")
        container = replace(container, memswap_limit=-1 if swap == -1 else memory + swap)
    if swappiness is not None:
        if not -1 <= swappiness <= _MAX_SWAPPINESS:
            raise InvalidArgument(f"{_PLACE}.MemorySwappiness: {swappiness} is not from -1 to 100")
        container = replace(container, mem_swappiness=None if swappiness == -1 else swappiness)
    if container == before.container:
        return tree
    labels = {**service.labels, EXTENSION_LABEL: label_text(replace(before, container=container))}
    if not labels[EXTENSION_LABEL]:
        del labels[EXTENSION_LABEL]
    return {**tree, "Labels": labels}
