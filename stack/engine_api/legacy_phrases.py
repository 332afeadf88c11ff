"""Keeps the words that earlier releases have used, so that mixed clusters keep working.

This module matches text of older releases. Their nodes still send these words, and stored tasks
still have them. Never reword an entry. When a release has shipped other words for one of
`stack.engine_api.phrases`, add them here before changing them again.

An entry can be removed once the stored tasks of its release need not be understood any more.
"""

from typing import Final

DISK_FULL: Final = "the disk has no room"
"""How nodes refused data for a full disk before that error had a kind of its own."""
