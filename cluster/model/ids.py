"""Types of IDs: 25 characters of [0-9a-z], as in Docker Swarm."""

import re
from collections.abc import Callable
from typing import NewType

NodeId = NewType("NodeId", str)
ServiceId = NewType("ServiceId", str)
TaskId = NewType("TaskId", str)
NetworkId = NewType("NetworkId", str)
SecretId = NewType("SecretId", str)
ConfigId = NewType("ConfigId", str)
ClusterId = NewType("ClusterId", str)
StackId = NewType("StackId", str)
RevisionId = NewType("RevisionId", str)
TokenId = NewType("TokenId", str)
AuditId = NewType("AuditId", str)

NewId = Callable[[], str]
"""Returns a new random ID; passed to pure code, which has no random numbers of its own."""

VOLUME_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,254}")
"""A volume has no ID but its name, which is harmless in paths and commands."""

ID_LENGTH = 25
ID_ALPHABET = "0123456789abcdefghijklmnopqrstuvwxyz"


def id_from_int(number: int, length: int = ID_LENGTH) -> str:
    """Return a number in digits of base 36; with 129 random bits or more, IDs never collide."""
    digits = []
    for _ in range(length):
        number, digit = divmod(number, 36)
        digits.append(ID_ALPHABET[digit])
    return "".join(reversed(digits))
