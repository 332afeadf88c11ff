"""Defines the phrases of our own messages that another of our programs has to recognize.

Some facts can travel only as text, such as the error of a task, a warning of the Engine API, or the
output of a command on another host. The writer puts a `Phrase` into that text, and the reader asks
the same `Phrase` for it. Everywhere else, an error has a class or an attribute for what programs
need to know.

Do not reword a phrase: stored tasks have its words, and so do the other nodes during an upgrade.
"""

from typing import Final


class Phrase:
    """Words that ``str()`` writes, and that the methods recognize."""

    def __init__(self, words: str) -> None:
        self._words = words

    def __str__(self) -> str:
        return self._words

    def is_in(self, message: str) -> bool:
        """Whether a message has the phrase anywhere."""
        return self._words in message

    def begins(self, message: str) -> bool:
        """Whether a message begins with the phrase."""
        return message.startswith(self._words)

    def ends(self, message: str) -> bool:
        """Whether a message ends with the phrase."""
        return message.endswith(self._words)

    def before(self, message: str) -> str:
        """Return what precedes the phrase in a message; "" if the message does not have it."""
        return message.partition(self._words)[0] if self.is_in(message) else ""

    def after(self, message: str) -> str:
        """Return what follows the phrase in a message; "" if the message does not have it."""
        return message.partition(self._words)[2]


NOT_HEALTHY_YET: Final = Phrase("not healthy yet: ")
"""Begins the error of a task that is starting, before the output of its last failed check."""

PORT_CLOSED: Final = Phrase("accepts no connections on port ")
"""Begins the error of a task that its domain does not reach, before the port's number."""

FENCED: Final = Phrase(" without a manager (failover_after)")
"""Is in the error of a task that its node has stopped, as another node may take over its data."""

STEP_IS_RUNNING: Final = Phrase(" is running")
"""Ends the error of a task that only waits for one of its hooks, after the hook's name."""

EXITED_WITH: Final = Phrase("exited with")
"""Stands before the exit code of a hook or a health check that has failed."""

KEEP_INCOMPLETE: Final = Phrase(". To keep the data as it is, deploy once with --accept ")
"""Stands before the name that ends the warning about a database's interrupted first start."""

DISK_NEARLY_FULL: Final = Phrase("disk nearly full")
"""One of the scheduler's reasons why no node suits a task."""

NEVER_PULLED: Final = Phrase("its pull_policy is never")
NO_ROOM_FOR_IMAGE: Final = Phrase("no room for image")
KEEPS_OPTIONS: Final = Phrase("a volume keeps the options")
STILL_WRITES: Final = Phrase("still writes to volume")
NETWORK_NAME_TAKEN: Final = Phrase("has a network of that name already")
"""These five are in errors of tasks that need no further advice."""

WAYS_OUT: Final = ("`stack volume ", "`stack backup ", "`stack node rm ", "--with-registry-auth")
"""An error that names one of these commands or options, in whatever words, has its own advice."""

RESTORE_COMMAND: Final = Phrase("`stack backup restore ")
"""In the error of a task that waits for a lost volume, if that volume has a backup."""

FAILS_OVER_AFTER: Final = Phrase(
    ", which happens automatically once the node has been down for over "
)
"""In that error too if a failover will restore the volume, before a time such as "60s"."""

WAITING: Final = Phrase("waiting: ")
"""Begins the error of a task that waits for something to end, such as the move of its volume."""

OUT_OF_MEMORY: Final = Phrase("out of memory")
"""Ends the error of a task whose container the kernel has killed for lack of memory."""

IS_DAMAGED: Final = Phrase("is damaged")
"""A node refuses to restore a backup that differs from its checksums."""

LOCAL_NETWORK: Final = Phrase("already exists as a local network")
"""In the refusal of a network whose name is taken on one engine."""

STOP_WRITERS: Final = Phrase("run `docker stop ")
"""In the managers' warning about plain containers that write to a volume, before their names."""

USE_PUSHED_IMAGE: Final = Phrase("use the pushed image")
"""In the managers' refusal to tell a deploy token the digest of an image, before its name."""

MANAGER_EXPIRED: Final = Phrase("a manager's certificate has expired")
"""In the answer of the port for remote tokens, when that is why there is no leader."""

TAKE_OVER_WITH: Final = Phrase("take over with")
"""In the error about a missing leader, when the answering manager reaches no majority."""

PACKAGE_STAYS: Final = "The package itself stays"
PURGE_DELETES: Final = "--purge deletes it"
PUSHED: Final = ": pushed, "
"""Shell scripts of the same release look for these three in the output of commands.

They cannot import them, so a test compares their copies.
"""

NO_SPARE_ROOM: Final = Phrase("backups without a policy leave a quarter of each disk free: ")
"""Begins the stored error of a volume whose default backup does not fit, before the reasons."""
