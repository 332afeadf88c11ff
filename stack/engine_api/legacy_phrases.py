"""Keeps the words that earlier releases have used, so that mixed clusters keep working.

This module matches text of older releases. Their nodes still send these words, and stored tasks
still have them. Never reword an entry. When a release has shipped other words for one of
`stack.engine_api.phrases`, add them here before changing them again.

An entry can be removed once the stored tasks of its release need not be understood any more.
"""

from typing import Final

FENCED: Final = (" without a manager (failover_after)",)
NOT_HEALTHY_YET: Final = ("not healthy yet: ",)
STEP_IS_RUNNING: Final = (" is running",)
EXITED_WITH: Final = ("exited with",)
DISK_NEARLY_FULL: Final = ("disk nearly full",)
NEVER_PULLED: Final = ("pull_policy is never",)
NO_ROOM_FOR_IMAGE: Final = ("no room for image",)
KEEPS_OPTIONS: Final = ("keeps the options",)
STILL_WRITES: Final = ("still writes to volume",)
NETWORK_NAME_TAKEN: Final = ("network of that name already",)
RESTORE_COMMAND: Final = ("`stack backup restore ", "`stack volume recover ")
FAILS_OVER_AFTER: Final = (", which happens automatically once the node has been down for over ",)
WAITING: Final = ("waiting: ",)
OUT_OF_MEMORY: Final = ("out of memory",)
IS_DAMAGED: Final = ("is damaged",)
NOT_SHARED: Final = ("do not share",)
LOCAL_NETWORK: Final = ("already exists as a local network",)
STOP_WRITERS: Final = ("run `docker stop ",)
USE_PUSHED_IMAGE: Final = ("use the pushed image",)
CANNOT_ENCRYPT: Final = ("encrypt",)

DISK_FULL: Final = "the disk has no room"
"""How nodes refused data for a full disk before that error had a kind of its own."""

NO_PORT_FORWARDING: Final = "does not accept POST"
"""How a node from before ``stack port-forward`` refuses that request."""
