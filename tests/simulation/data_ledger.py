"""Knows where the newest data is, and judges what containers and steps do to it.

It imports nothing of the product and reads no home. It only sees what happens on the disks of the
hosts, and what the user has asked for. The content of a volume, a path or a backup is the set of
the writes that it has received, so "is older" means "lacks a write".
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import count

Content = frozenset[int]
EMPTY: Content = frozenset()

OLDER_DATA = "a task has empty or older storage"
SECOND_WRITER = "storage has a second writer"
LAST_COPY = "the only data or the last good backup is removed"
OVERWRITTEN = "a deployment changes what a container has written"
FOREIGN_FILE = "a deployment puts a foreign file beside data"
TWO_PLACES = "two places with data are not settled by the user"
HIDDEN_DATA = "data is left behind without a word"
LOST_EDIT = "an edit does not arrive, and nothing says so"
RESTLESS = "a repeated deployment changes something"
NO_RETURN = "a service without data does not return"

KEPT_BACKUP = "a backup is removed before its time"
FALSE_ALARM = "the cluster says that data has gone back in time, and it has not"
SET_ASIDE = "set aside"


class Violation(AssertionError):
    """An invariant does not hold; `invariant` is one of the texts above."""

    def __init__(self, invariant: str, details: str) -> None:
        super().__init__(f"{invariant}: {details}")
        self.invariant = invariant


@dataclass
class Disk:
    """What a host stores; a name that begins with a slash is a path."""

    data: dict[str, Content] = field(default_factory=dict)
    backups: dict[tuple[str, str], Content] = field(default_factory=dict)  # by volume and run


@dataclass(eq=False)
class Use:
    """A container's mount of a volume or a path.

    Attributes:
        role: what the service is in its compose file; a rename keeps that. A run has its
            service's role if it has its command.
        is_shared: tasks of one slot may write side by side, as replicas do.
        is_of_database: its program destroys files that a second one has open.
    """

    name: str
    host: str
    task: str
    role: str
    service_id: str
    slot: int
    is_written: bool
    is_shared: bool
    is_of_database: bool = False
    is_of_run: bool = False


class Ledger:
    """The newest content of each storage, and the losses that the user has accepted."""

    def __init__(self, hosts: Iterable[str]) -> None:
        self.disks = {host: Disk() for host in hosts}
        self.newest: defaultdict[str, Content] = defaultdict(frozenset)
        self.violations: list[Violation] = []
        self.may_remove: set[str] = set()  # storage whose loss the present command names
        self.may_drop: set[str] = set()  # the same for backups
        self.may_overwrite: Counter[str] = Counter()  # so many deliveries may replace its data
        self.may_set_aside: set[str] = set()  # volumes that the present deployment replaces
        self.adopted: set[str] = set()  # volumes whose files nobody has seen being written
        self.unseen_files: defaultdict[str, set[str]] = defaultdict(set)  # of those
        self.sent_files: defaultdict[str, set[str]] = defaultdict(set)  # since their take-over
        self.left_behind: set[tuple[str, str]] = set()  # storage that a host has to set aside
        self.promised: list[tuple[str, Content]] = []  # volumes, with backups that are to be kept
        self.vanished: dict[str, str] = {}  # volumes with the newest data, and where they were
        self.old_copies: dict[str, str] = {}  # that moves have left, by name, with their volumes
        self._running: list[Use] = []
        self._accepted: defaultdict[str, dict[str, bool]] = defaultdict(dict)  # host: by a user
        self._given_up: defaultdict[str, set[str]] = defaultdict(set)  # hosts
        self._moved_from: defaultdict[str, set[str]] = defaultdict(set)  # hosts with old copies
        self._before_ruin: dict[str, Content] = {}
        self._emptied: set[Content] = set()
        self.put_back: set[str] = set()  # volumes whose disk has gone back to a snapshot
        self._writes = count(1)

    def holders(self, name: str) -> list[str]:
        """Return the hosts that have the newest data of some storage; none if it has no data."""
        return [host for host in self.disks if self.newest[name] and self._is_newest(name, host)]

    def may_use(self, name: str, host: str) -> bool:
        """Whether a host has the newest data of some storage, or the user has accepted less."""
        return self._is_newest(name, host) or host in self._accepted[name]

    # -- containers --------------------------------------------------------------------------

    def start(self, use: Use, *, is_wanted: bool) -> None:
        """Judge a container that starts, which the managers may have given up meanwhile."""
        for other in self._running:
            if other.name == use.name and other.host == use.host and _excludes(use, other):
                text = f"{use.task} starts on {use.name} of {use.host} beside {other.task}"
                self.fail(SECOND_WRITER, text)
        self._running.append(use)
        if is_wanted:
            self.check(use)

    def check(self, use: Use) -> None:
        """Judge a container that runs as the managers want it."""
        name, host = use.name, use.host
        if name in self.vanished and name in self.may_remove:
            self.forget(name)
        self._moved_from[name].discard(host)
        if host in self._accepted[name]:
            for other in () if self._accepted[name][host] else self._running:
                if other.name == name and other.host != host and other.is_written:
                    text = f"{other.task} still writes to {name} on {other.host} after a failover"
                    self.fail(SECOND_WRITER, text)
            self.newest[name] = self.disks[host].data.get(name, EMPTY)
            self._given_up[name] = set(self.disks) - {host}
            self._accepted[name].clear()
            self.vanished.pop(name, None)
        elif self._is_newest(name, host):
            if (name, host) not in self.left_behind:  # such a container is about to be stopped
                self._given_up[name].discard(host)
            # the service has gone on without a failover; a user's choice stands
            self._accepted[name] = {
                h: True for h, is_user in self._accepted[name].items() if is_user
            }
        else:
            has = "an older" if self.disks[host].data.get(name) else "an empty"
            where = ", ".join(self.holders(name)) or "no host"
            text = f"{use.task} runs on {has} {name} on {host}; the newest is on {where}"
            self.fail(OLDER_DATA, text)

    def write(self, use: Use) -> int:
        """Let a container write, and return the number of that write.

        It is the newest data if it continues the newest data.
        """
        name, data = use.name, self.disks[use.host].data
        counts = use.host not in self._given_up[name]
        is_newest, number = self._is_newest(name, use.host), next(self._writes)
        data[name] = data.get(name, EMPTY) | {number}
        if counts and is_newest:
            self.newest[name] |= {number}
        return number

    def next_write(self) -> int:
        """Return the number of a write that no container of the cluster makes."""
        return next(self._writes)

    def ruin(self, name: str, host: str) -> None:
        """Let a bug of the application replace all files; what they were is still the good data."""
        if not is_ruined(self.newest[name]):
            self._before_ruin[name] = self.newest[name]
        self.disks[host].data[name] = self.newest[name] = frozenset({-next(self._writes)})

    def empty(self, name: str, host: str) -> None:
        """Delete all files. That is a write too, so a host that still has them has older data."""
        self.ruin(name, host)
        self._emptied.add(self.newest[name])

    def is_emptied(self, content: Content) -> bool:
        return content in self._emptied

    def replace(self, name: str, host: str, content: Content) -> None:
        """Give the newest data another content, without the cluster's doing."""
        self.disks[host].data[name] = self.newest[name] = content

    def stop(self, use: Use) -> None:
        self._running.remove(use)

    # -- what replaces and removes data ------------------------------------------------------

    def accept(self, name: str, host: str, *, by_user: bool = True) -> None:
        """Note that services may go on with what a host has: a user or the file has said so."""
        self._accepted[name][host] = by_user

    def vanish(self, name: str, host: str) -> None:
        """Let a host lose a volume behind the cluster's back. Its writes are still the newest."""
        if host in self.holders(name) and host not in self._given_up[name] | self._moved_from[name]:
            self.vanished[name] = host
        self.left_behind.discard((name, host))
        self.disks[host].data.pop(name, None)

    def moved(self, name: str, source: str, target: str) -> None:
        """Note that a host has received the data of another one."""
        self.take_back(name, source)
        self._moved_from[name].add(source)
        self._moved_from[name].discard(target)
        if source in self._accepted[name]:
            self._accepted[name][target] = self._accepted[name][source]
        if source not in self._given_up[name]:
            self._given_up[name].discard(target)

    def forget(self, name: str) -> None:
        """Note that a user has given up the data, or that the cluster cannot know of it."""
        self._given_up[name] |= set(self.holders(name))
        self.newest[name] = EMPTY
        self.vanished.pop(name, None)

    def discard(self, name: str, host: str, writes: Content) -> None:
        """Note that a user has had some writes overwritten."""
        self.disks[host].data[name] = self.disks[host].data.get(name, EMPTY) - writes
        self.newest[name] -= writes

    def leave(self, name: str, host: str) -> None:
        """Note that services go on without a host's volume, whose writes must still be kept.

        The old copy that a move has left does not stand in for the volume, even if the two are
        still equal: the cluster cannot know that nothing was written since.
        """
        self.left_behind.add((name, host))
        self._given_up[name].add(host)
        old_copies = self._moved_from[name] - {host}
        if set(self.holders(name)) - old_copies == {host}:
            self.forget(name)

    def take_back(self, name: str, host: str) -> None:
        """Note that services return to a volume that they left, if they have written no other."""
        if (name, host) in self.left_behind and not self.newest[name]:
            self.left_behind.remove((name, host))
            self._given_up[name].discard(host)
            self.newest[name] = self.disks[host].data.get(name, EMPTY)

    def adopt(self, name: str, host: str, writes: Content) -> None:
        """Note that the newest data is now that of a host's directory, with at least `writes`."""
        self.left_behind.update((name, other) for other in self.holders(name) if other != host)
        self.newest[name] = self.disks[host].data.get(name, EMPTY) | writes
        self._given_up[name] = set(self.disks) - {host}
        self._accepted[name].clear()
        self.vanished.pop(name, None)

    def set_aside(self, name: str, host: str, aside: str) -> None:
        """Note that a host keeps the content of a volume under another name, before `remove`."""
        content = self.disks[host].data[aside] = self.disks[host].data.get(name, EMPTY)
        if host in self._moved_from[name] and (name, host) not in self.left_behind:
            self.old_copies[aside] = name
            if content <= self.newest[name] and not self._accepted[name].get(host):
                self.disks[host].data.pop(name, None)

    def remove(self, name: str, host: str, how: str) -> None:
        """Judge that a host loses the content of a volume."""
        original = self.old_copies.get(name, "")
        has_successor = self.holders(original) or self._accepted[original]
        if (
            self.newest[original]
            and not has_successor
            and self.may_remove.isdisjoint((name, original))
        ):
            self.fail(LAST_COPY, f"{name} on {host} is {how}, and {original} is gone")
        holders, accepted = self.holders(name), self._accepted[name]
        is_owed = (name, host) in self.left_behind and name not in self.may_remove
        self.left_behind.discard((name, host))
        if is_owed and self.disks[host].data.get(name) and how != SET_ASIDE:
            self.fail(LAST_COPY, f"{name} on {host} is {how}, and not set aside")
        if name in self.may_remove and (host in holders or host in accepted):
            self.forget(name)
        elif how == SET_ASIDE and (accepted.get(host) or name in self.may_set_aside):
            self.forget(name)  # the user has chosen other data on the same host
        elif holders == [host] and not accepted.keys() - {host}:
            self.fail(LAST_COPY, f"{name} on {host} is {how}, and no other host has its data")
        self.disks[host].data.pop(name, None)

    def drop_backup(self, name: str, run: str, host: str) -> None:
        """Judge that a host loses a backup: another one must have what it has of the data."""
        data = self._before_ruin[name] if is_ruined(self.newest[name]) else self.newest[name]
        good = self.disks[host].backups.pop((name, run), EMPTY) & data
        left = [c for d in self.disks.values() for (n, _), c in d.backups.items() if n == name]
        if any(one == name and content not in left for one, content in self.promised):
            self.fail(KEPT_BACKUP, f"{name} on {host}")
        if good and name not in self.may_drop and not self._accepted[name]:
            is_replaced = any(good <= content for content in left)
            if not is_replaced:
                self.fail(LAST_COPY, f"the best backup of {name}, on {host}, is removed")

    def fail(self, invariant: str, details: str) -> None:
        self.violations.append(Violation(invariant, details))

    def _is_newest(self, name: str, host: str) -> bool:
        return self.newest[name] <= self.disks[host].data.get(name, EMPTY)


def is_ruined(content: Content) -> bool:
    """Whether `Ledger.ruin` has left only a few bytes."""
    return min(content, default=0) < 0


def _excludes(one: Use, other: Use) -> bool:
    """Whether two containers are writers that no compose file names together.

    Replicas write beside each other, as under Compose, but never those of a database.
    """
    if not (one.is_written and other.is_written) or one.role != other.role:
        return False
    if one.is_of_database:
        return True
    if one.is_of_run or other.is_of_run:
        return not (one.is_shared or other.is_shared)
    if one.service_id != other.service_id:
        return True
    return one.slot == other.slot and not one.is_shared
