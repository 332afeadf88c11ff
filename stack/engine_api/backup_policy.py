"""Defines which backups a volume gets: its ``x-stack`` keys, as JSON in one label of its mounts.

The label is for the managers, who read it from the present spec of each service. It never reaches
an engine, so a deployment can change it, and no task is replaced for that.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Final

import msgspec

BACKUPS_LABEL: Final = "com.stackyard.copies"

KEEP_LABEL: Final = "com.stackyard.keep-days"
"""Holds `keep_days`, which stored services have apart from the policy's own label."""

BEFORE_DEPLOY_LABEL: Final = "com.stackyard.before-deploy"
"""Is set for `before_deploy`, which is not in the policy's own label either."""

DEFAULTS_LABEL: Final = "com.stackyard.volume-defaults"
"""On a service: the whole policy of its stack, for anonymous volumes, which no spec names."""

_ONLY_DECLINING: Final = ('{"copies":0}', '{"elsewhere":false}', '{"copies":0,"elsewhere":false}')
"""The labels of a volume that asks for no backups, and declines those of the managers' default."""

ALL_VOLUMES: Final = "*"
"""Among the ``NoFailover`` of a deployment: the stack's block says so."""

POLICY_LABELS: Final = frozenset({BACKUPS_LABEL, KEEP_LABEL, BEFORE_DEPLOY_LABEL})

DEFAULT_KEEP_S: Final = 7 * 24 * 3600
"""How long a backup that a user has asked for is kept; a mistake may show only after a weekend."""

LONGEST_KEEP_S: Final = 366 * 24 * 3600

MOST_MANUAL_BACKUPS: Final = 10
"""How many such backups of a volume are kept, so that a script cannot fill a disk with them."""

ID_CHARACTERS: Final = 12
"""So much of a backup's ID is shown to users."""

RATE_LABEL: Final = "com.stackyard.copy-rate"
"""On the cluster: the megabytes in a second that all backups together may send."""

DEFAULT_RATE: Final = 50
_MOST_RATE_DIGITS: Final = 9  # a label may be of any length, which `int` would refuse
_MEGABYTE: Final = 1_000_000
_HOUR_S: Final = 3600
_LONGEST_FAILOVER_S: Final = 24 * _HOUR_S
MAX_BACKUPS: Final = 5
SHORTEST_S: Final = 10
LONGEST_S: Final = 31 * 24 * 3600
DEFAULT_PAUSE_S: Final = 30
DEFAULT_KEEP_DAYS: Final = 3
MAX_KEEP_DAYS: Final = 31

FORMER_KEYS: Final = {
    "backups": "copies",
    "offsite": "elsewhere",
    "failover_after": "recover_after",
    "verify": "prove",
    "verify_at": "prove_at",
}
"""The names of some compose keys in the stored label; a compose file may not use these."""


class BackupPolicy(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    omit_defaults=True,
    forbid_unknown_fields=True,
    rename={**FORMER_KEYS, "failover_after_s": "recover_after_s"},
):
    """The members have the names of the compose keys; durations are seconds, and end in `_s`."""

    backups: int = 0  # on so many other nodes
    offsite: bool | None = None  # at the destination; None if the user has not decided
    every_s: int = 3600
    keep_days: int = DEFAULT_KEEP_DAYS  # nodes keep one backup of each of so many earlier days
    max_pause_s: int = DEFAULT_PAUSE_S
    dump: tuple[str, ...] = ()  # a command in the service's container; its output is the backup
    restore: tuple[str, ...] = ()  # a command there that reads a dump
    failover_after_s: int = 0  # 0 for no failover
    verify: bool = True  # a restore test starts the service; else it only checks the files
    verify_at: str = "0 3 * * *"  # a schedule
    before_deploy: bool = False  # a deployment that may change the data begins with a backup
    is_off: bool = False  # it says ``backups: 0``; see `text`

    @property
    def is_wanted(self) -> bool:
        """Whether the volume is backed up anywhere."""
        return self.backups > 0 or bool(self.offsite)

    def problems(self) -> Iterator[tuple[str, str]]:
        """Yield what is wrong: the compose key, and a text with the way out."""
        longest = f"{LONGEST_S // _HOUR_S}h"
        if not 0 <= self.backups <= MAX_BACKUPS:
            yield "backups", f"{self.backups} is not between 0 and {MAX_BACKUPS}"
        if not SHORTEST_S <= self.every_s <= LONGEST_S:
            yield "every", f"{self.every_s}s is not between {SHORTEST_S}s and {longest}"
        if not 0 <= self.keep_days <= MAX_KEEP_DAYS:
            yield "keep_days", f"{self.keep_days} is not between 0 and {MAX_KEEP_DAYS}"
        if self.keep_days != DEFAULT_KEEP_DAYS and self.offsite and not self.backups:
            yield "keep_days", "is only for backups on nodes: add backups: 1, or leave it out"
        if not 1 <= self.max_pause_s <= LONGEST_S:
            yield "max_pause", f"{self.max_pause_s}s is not between 1s and {longest}"
        if self.failover_after_s and not SHORTEST_S <= self.failover_after_s <= _LONGEST_FAILOVER_S:
            yield "failover_after", f"{self.failover_after_s}s is not between {SHORTEST_S}s and 24h"
        if self.failover_after_s and not self.backups:
            yield "failover_after", "needs a backup on another node: add backups: 1"
        if self.before_deploy and self.offsite and not self.backups:
            yield "before_deploy", "is only for backups on nodes: add backups: 1, or leave it out"
        if bool(self.dump) != bool(self.restore):
            yield "dump", "one command writes the dump, another reads it: give dump and restore"

    def text(self) -> str:
        """Return the policy as JSON, in which a ``backups: 0`` differs from no such key."""
        members = msgspec.to_builtins(msgspec.structs.replace(self, is_off=False))
        declined = {FORMER_KEYS["backups"]: 0} if self.is_off else {}
        return msgspec.json.encode(declined | members).decode()

    def labels(self) -> dict[str, str]:
        """Return the labels of a mount with this policy."""
        if not self.is_wanted:
            declining = BackupPolicy(is_off=self.is_off, offsite=self.offsite)
            return {} if declining == BackupPolicy() else {BACKUPS_LABEL: declining.text()}
        rest = msgspec.structs.replace(self, keep_days=DEFAULT_KEEP_DAYS, before_deploy=False)
        labels = {BACKUPS_LABEL: rest.text()}
        if self.before_deploy:
            labels[BEFORE_DEPLOY_LABEL] = "true"
        if self.keep_days != DEFAULT_KEEP_DAYS:
            labels[KEEP_LABEL] = str(self.keep_days)
        return labels


def policy_in(labels: Mapping[str, str] | None) -> BackupPolicy:
    """Return the policy in the labels of a mount; without one, nothing `is_wanted`.

    Raises:
        msgspec.DecodeError: the label holds something else.
    """
    labels = labels or {}
    text = labels.get(BACKUPS_LABEL, "{}")
    policy = _decoded(text)
    for key, label in (("keep_days", KEEP_LABEL), ("before_deploy", BEFORE_DEPLOY_LABEL)):
        if key in msgspec.json.decode(text):
            raise msgspec.ValidationError(f"{key} belongs in the label {label}")
    if labels.get(BEFORE_DEPLOY_LABEL, "true") != "true":
        raise msgspec.ValidationError(f"the label {BEFORE_DEPLOY_LABEL} can only be true")
    try:
        days = msgspec.json.decode(labels.get(KEEP_LABEL, str(DEFAULT_KEEP_DAYS)), type=int)
    except msgspec.DecodeError:
        raise msgspec.ValidationError(f"the label {KEEP_LABEL} is no number of days") from None
    before_deploy = BEFORE_DEPLOY_LABEL in labels
    return msgspec.structs.replace(policy, keep_days=days, before_deploy=before_deploy)


def asks_for_backups(labels: Mapping[str, str] | None) -> bool:
    """Whether the labels of a mount have a policy, valid or not, that does more than decline."""
    text = (labels or {}).get(BACKUPS_LABEL)
    return text is not None and text not in _ONLY_DECLINING


def defaults_in(service_labels: Mapping[str, str] | None) -> BackupPolicy:
    """Return the policy of a service's anonymous volumes; an invalid label asks for nothing."""
    if not service_labels or DEFAULTS_LABEL not in service_labels:
        return BackupPolicy()
    try:
        policy = _decoded(service_labels[DEFAULTS_LABEL])
    except msgspec.DecodeError:
        return BackupPolicy()
    return BackupPolicy() if policy.dump or any(policy.problems()) else policy


def with_defaults(
    own: BackupPolicy, given: Collection[str], defaults: BackupPolicy
) -> BackupPolicy:
    """Return the policy of a stack with the `given` members of a volume's `own`."""
    if "backups" in given and not own.backups:  # so the defaults that need them do not apply
        defaults = msgspec.structs.replace(
            defaults, failover_after_s=0, before_deploy=False, keep_days=DEFAULT_KEEP_DAYS
        )
    members = {name: getattr(own, name) for name in given}
    is_off = own.is_off if "backups" in given else defaults.is_off
    return msgspec.structs.replace(defaults, is_off=is_off, **members)


def without_policy(labels: Mapping[str, str] | None) -> dict[str, str]:
    """Return those labels of a mount that are for the volume itself."""
    return {key: value for key, value in (labels or {}).items() if key not in POLICY_LABELS}


def rate_of(cluster_labels: Mapping[str, str]) -> int:
    """Return the bytes in a second that all backups together may send."""
    text = cluster_labels.get(RATE_LABEL, "")[:_MOST_RATE_DIGITS]
    given = int(text) if text.isdecimal() else 0
    megabytes = given or DEFAULT_RATE
    return megabytes * _MEGABYTE


def data_rollback_command(stack: str, revision: int) -> str:
    """Return the command that brings a revision back with its data; 0 names no revision."""
    number = f" {revision}" if revision else ""
    return f"stack rollback {stack}{number} --with-data"


def _decoded(text: str) -> BackupPolicy:
    """Return the policy whose `text` this is; raises `msgspec.DecodeError` if it is none."""
    policy = msgspec.json.decode(text, type=BackupPolicy)
    is_off = msgspec.json.decode(text).get(FORMER_KEYS["backups"]) == 0
    return msgspec.structs.replace(policy, is_off=is_off)
