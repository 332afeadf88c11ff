"""Lists the names that a leader of 0.7.0 looks for in a node's description.

That leader withholds work, such as backups, from a node that lacks one. This release only reports
them. Delete this module when `OLDEST_RELEASE` becomes 0.8.0.
"""

from typing import Final

FORMER_FEATURES: Final = (
    "anonymous volumes stay with stack",
    "backups of resting data",
    "block-wise backups",
    "containers",
    "copies",
    "dns challenge",
    "elsewhere",
    "encryption",
    "extra backups",
    "format 2",
    "format 3",
    "format 4",
    "hooks",
    "images for failovers",
    "ipv6",
    "kept-logs",
    "lasting-addresses",
    "making room",
    "needless leases",
    "offsite relay",
    "path watch",
    "ports",
    "previews",
    "previews-yield-domains",
    "project files",
    "project files 2",
    "proxy counts",
    "proxy files",
    "proxy reuse",
    "recovery",
    "remove-images",
    "restart",
    "run-options",
    "stack backups",
    "stop-timeouts",
    "usage",
    "volume comparisons",
    "volume exchanges",
    "volumes",
)
