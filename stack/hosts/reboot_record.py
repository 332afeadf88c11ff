"""Defines what `stack.hosts.reboot` keeps in labels, so that a second run can continue.

A *round* is the work of one command line, which may take several runs. A *turn* is the part of a
round in which one node is updated and rebooted.
"""

from collections.abc import Mapping
from typing import Final, Literal

import msgspec

from stack.engine.payloads import Json, Node, node_name
from stack.engine_api.well_known import REBOOT_LABEL
from stack.errors import StackError

LABEL: Final = REBOOT_LABEL
"""On the cluster it holds the `Round`, and on a node its `Turn`."""

FORGOTTEN_AFTER_S: Final = 7 * 24 * 3600
"""Next month's updates must not leave out the hosts of a round that was given up."""


class Round(msgspec.Struct, frozen=True, kw_only=True):
    """The progress of a round."""

    command: str  # equal for the runs of one round
    began_at_s: int
    shortfalls: Mapping[str, int] = {}  # the replicas of services that lacked some, by their IDs
    done: tuple[str, ...] = ()  # IDs of nodes


class Turn(msgspec.Struct, frozen=True, kw_only=True):
    """What a node was like before its drain, and how far its turn has come."""

    availability: Literal["active", "pause", "drain"]
    boot_id: str
    ready_in_round: int = 0  # `began_at_s` of the round, once only the reboot is left

    def has_rebooted(self, present: Round, boot_id: str) -> bool:
        """Whether a host with this boot ID has had the reboot that a round asks for.

        A boot in the middle of an installation does not count, nor does one of another round.
        """
        return boot_id != self.boot_id and self.ready_in_round == present.began_at_s


def label_text(record: Round | Turn) -> str:
    """Return the value of `LABEL`."""
    return msgspec.json.encode(record).decode()


def round_to_run(cluster: Json, new: Round) -> Round:
    """Return the unfinished round of the same command, or else the `new` one.

    A new round still waits for the replicas that an unfinished one has stopped.
    """
    try:
        old = msgspec.json.decode(_text_in(cluster), type=Round)
    except msgspec.DecodeError:  # also without a label
        return new
    if new.began_at_s - old.began_at_s > FORGOTTEN_AFTER_S:
        return new
    if old.command != new.command:
        return msgspec.structs.replace(new, shortfalls=old.shortfalls)
    return old


def turn_of(node: Node) -> Turn | None:
    """Return the unfinished turn of a node.

    Raises:
        StackError: its label is invalid.
    """
    text = _text_in(node)
    try:
        return msgspec.json.decode(text, type=Turn) if text else None
    except msgspec.DecodeError as error:
        raise StackError(
            f"node {node_name(node)}: label {LABEL} is invalid ({error}):"
            f" run 'stack node update --label-rm {LABEL} {node['ID']}'"
        ) from None


def _text_in(owner: Json | Node) -> str:
    return str((owner["Spec"].get("Labels") or {}).get(LABEL, ""))
