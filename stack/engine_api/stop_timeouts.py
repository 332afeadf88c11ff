"""Has the limits of a stop timeout: the time that ``-t`` gives containers to stop, for once."""

from typing import Final

LIFETIME_S: Final = 60
"""The managers apply a stop timeout for so long after its client has last sent it."""

LONGEST_S: Final = 24 * 3600
"""No server needs more than a day to shut down."""
