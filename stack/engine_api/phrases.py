"""Defines the phrases of our own messages that another of our programs has to recognize.

Some facts can travel only as text, such as the error of a task, a warning of the Engine API, or the
output of a command on another host. The writer puts a `Phrase` into that text, and the reader asks
the same `Phrase` for it, so the words can be changed here alone. Everywhere else, an error has a
class or an attribute for what programs need to know.
"""

from typing import Final

from stack.engine_api import legacy_phrases as released


class Phrase:
    """Words that ``str()`` writes, and that are also recognized as earlier releases wrote them."""

    def __init__(self, words: str, released_words: tuple[str, ...]) -> None:
        self._words = words
        self._known = (words, *released_words)

    def __str__(self) -> str:
        return self._words

    def is_in(self, message: str) -> bool:
        """Whether a message has the phrase anywhere."""
        return any(words in message for words in self._known)

    def begins(self, message: str) -> bool:
        """Whether a message begins with the phrase."""
        return message.startswith(self._known)

    def ends(self, message: str) -> bool:
        """Whether a message ends with the phrase."""
        return message.endswith(self._known)

    def before(self, message: str) -> str:
        """Return what precedes the phrase in a message; "" if the message does not have it."""
        return next((message.partition(words)[0] for words in self._known if words in message), "")

    def after(self, message: str) -> str:
        """Return what follows the phrase in a message; "" if the message does not have it."""
        return next((message.partition(words)[2] for words in self._known if words in message), "")


NOT_HEALTHY_YET: Final = Phrase("not healthy yet: ", released.NOT_HEALTHY_YET)
"""Begins the error of a task that is starting, before the output of its last failed check."""

PORT_CLOSED: Final = Phrase("accepts no connections on port ", ())
"""Begins the error of a task that its domain does not reach, before the port's number."""

FENCED: Final = Phrase(" without a manager (failover_after)", released.FENCED)
"""Is in the error of a task that its node has stopped, as another node may take over its data."""

STEP_IS_RUNNING: Final = Phrase(" is running", released.STEP_IS_RUNNING)
"""Ends the error of a task that only waits for one of its hooks, after the hook's name."""

EXITED_WITH: Final = Phrase("exited with", released.EXITED_WITH)
"""Stands before the exit code of a hook or a health check that has failed."""

DISK_NEARLY_FULL: Final = Phrase("disk nearly full", released.DISK_NEARLY_FULL)
"""One of the scheduler's reasons why no node suits a task."""

NEVER_PULLED: Final = Phrase("its pull_policy is never", released.NEVER_PULLED)
NO_ROOM_FOR_IMAGE: Final = Phrase("no room for image", released.NO_ROOM_FOR_IMAGE)
KEEPS_OPTIONS: Final = Phrase("a volume keeps the options", released.KEEPS_OPTIONS)
STILL_WRITES: Final = Phrase("still writes to volume", released.STILL_WRITES)
NETWORK_NAME_TAKEN: Final = Phrase(
    "has a network of that name already", released.NETWORK_NAME_TAKEN
)
"""These five are in errors of tasks that need no further advice."""

WAYS_OUT: Final = ("`stack volume ", "`stack backup ", "`stack node rm ", "--with-registry-auth")
"""An error that names one of these commands or options, in whatever words, has its own advice."""

RESTORE_COMMAND: Final = Phrase("`stack backup restore ", released.RESTORE_COMMAND)
"""In the error of a task that waits for a lost volume, if that volume has a backup."""

FAILS_OVER_AFTER: Final = Phrase(
    ", which happens automatically once the node has been down for over ", released.FAILS_OVER_AFTER
)
"""In that error too if a failover will restore the volume, before a time such as "60s"."""

WAITING: Final = Phrase("waiting: ", released.WAITING)
"""Begins the error of a task that waits for something to end, such as the move of its volume."""

OUT_OF_MEMORY: Final = Phrase("out of memory", released.OUT_OF_MEMORY)
"""Ends the error of a task whose container the kernel has killed for lack of memory."""

IS_DAMAGED: Final = Phrase("is damaged", released.IS_DAMAGED)
"""A node refuses to restore a backup that differs from its checksums."""

NOT_SHARED: Final = Phrase("do not share", released.NOT_SHARED)
"""In the managers' warning about replicas that each have a volume of their own."""

LOCAL_NETWORK: Final = Phrase("already exists as a local network", released.LOCAL_NETWORK)
"""In the refusal of a network whose name is taken on one engine."""

STOP_WRITERS: Final = Phrase("run `docker stop ", released.STOP_WRITERS)
"""In the managers' warning about plain containers that write to a volume, before their names."""

USE_PUSHED_IMAGE: Final = Phrase("use the pushed image", released.USE_PUSHED_IMAGE)
"""In the managers' refusal to tell a deploy token the digest of an image, before its name."""

CANNOT_ENCRYPT: Final = Phrase("cannot encrypt", released.CANNOT_ENCRYPT)
"""In the output of ``stack cluster init --encrypt`` on a host without WireGuard."""

NO_DOWNGRADE: Final = Phrase("cannot be downgraded below", ())
"""In the step of a job that has moved the cluster to a newer stored format."""

MANAGER_EXPIRED: Final = Phrase("a manager's certificate has expired", ())
"""In the answer of the port for remote tokens, when that is why there is no leader."""

TAKE_OVER_WITH: Final = Phrase("take over with", ())
"""In the error about a missing leader, when the answering manager reaches no majority."""

PACKAGE_STAYS: Final = "The package itself stays"
PURGE_DELETES: Final = "--purge deletes it"
PUSHED: Final = ": pushed, "
"""Shell scripts of the same release look for these three in the output of commands.

They cannot import them, so a test compares their copies.
"""

KEPT_AS_NEWEST: Final = "newest"
KEPT_BEFORE_SHRINKING: Final = "before shrinking"
"""The values of a backup's ``KeptAs`` that programs look for. They are part of the API."""
