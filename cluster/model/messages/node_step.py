"""The base class of the steps that the leader has a node carry out; features define the steps."""

from collections.abc import Mapping
from typing import ClassVar

import msgspec

from cluster.errors import InvalidArgument, Unimplemented
from cluster.model.spec_struct import ObjectStruct


class NodeStep(ObjectStruct, frozen=True, kw_only=True, gc=False, tag_field="action"):
    """A step; each action is a subclass whose tag is its name on the wire.

    A member that has its default is not sent, so it cannot become required later.
    """

    is_bulk: ClassVar[bool] = False
    """Whether the step moves much data, and so gets a connection of its own."""

    @property
    def action(self) -> str:
        """The name of the action on the wire."""
        return str(self.__struct_config__.tag)


class _Head(msgspec.Struct):
    action: str


def decode_step(encoded: msgspec.Raw, kinds: Mapping[str, type[NodeStep]]) -> NodeStep:
    """Decode a step as the one of `kinds` that its action names; other members are ignored.

    Raises:
        Unimplemented: a newer leader wants something that this version cannot do.
        InvalidArgument: the step lacks a member that its action needs.
    """
    with InvalidArgument.wraps("the step is invalid", msgspec.DecodeError):
        action = msgspec.msgpack.decode(encoded, type=_Head).action
        if action not in kinds:
            raise Unimplemented(f"this stackd cannot {action} volumes", "upgrade it")
        return msgspec.msgpack.decode(encoded, type=kinds[action])
