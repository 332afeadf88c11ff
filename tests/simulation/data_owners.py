"""Knows which stack's data each volume of `data_previews` has, and judges what happens to it.

It reads nothing that the cluster stores about previews. A service has a label with the number of
the command that has deployed it, and a volume belongs to the containers that start on it.
"""

import math
from collections import defaultdict
from typing import NamedTuple

from tests.simulation.data_cluster import DataCluster
from tests.simulation.data_containers import Container
from tests.simulation.data_ledger import EMPTY, Content
from tests.simulation.data_user import Result

DEPLOYMENT_LABEL = "deployment"

SHARED_DATA = "a preview shares storage with another stack"
OTHERS_DATA = "the data of an ordinary stack is removed or replaced"
EARLY_REMOVAL = "the data of a preview is removed or replaced before its end"
HALF_FILLED = "a preview runs without the data that it was to get"
LEFT_OVER = "something of a removed preview stays"


class _Deployment(NamedTuple):
    stack: str
    lifetime_s: float  # 0 for an ordinary stack
    typed_at_s: float

    @property
    def is_preview(self) -> bool:
        return self.lifetime_s > 0

    def __str__(self) -> str:
        return f"{'preview' if self.is_preview else 'stack'} {self.stack}"


class Owners:
    """The deployments that were typed, and the last of them that has used each volume."""

    def __init__(self, cluster: DataCluster) -> None:
        self._cluster = cluster
        self._ledger = cluster.ledger
        self._deployments: list[_Deployment] = []
        self._users: dict[tuple[str, str], int] = {}  # by volume and host
        self._alive_until_s: defaultdict[str, float] = defaultdict(float)  # by preview; at least
        self._first: dict[str, int] = {}  # the first deployment since a preview may have ended
        self._omissions: dict[str, str] = {}  # what a deployment that copies data has warned of
        self._copied: dict[str, Content] = {}  # what each volume has got from a backup

    @property
    def stacks(self) -> list[str]:
        return sorted({deployment.stack for deployment in self._deployments})

    # -- commands ----------------------------------------------------------------------------

    def begin_ordinary(self, name: str) -> int:
        self._deployments.append(_Deployment(name, 0, self._now_s))
        return len(self._deployments) - 1

    def begin_preview(self, name: str, lifetime_s: float) -> int:
        number = len(self._deployments)
        self._deployments.append(_Deployment(name, lifetime_s, self._now_s))
        if not self._is_alive(name):
            self._first[name] = number
            self._omissions.pop(name, None)
        self._alive_until_s[name] = min(self._alive_until_s[name], self._now_s + lifetime_s)
        return number

    def end_preview(self, number: int, result: Result) -> None:
        name, lifetime_s, typed_at_s = self._deployments[number]
        if not self._is_alive(name) and self._first[name] != number:  # it may have ended meanwhile
            self._first[name] = number
            self._omissions.pop(name, None)
        has_begun_copy = "Copying the data" in result.printed
        if result.is_done or has_begun_copy:
            self._alive_until_s[name] = typed_at_s + lifetime_s
        if has_begun_copy:
            self._cluster.seen["fills" if result.is_done else "fills that fail"] += 1
            self._omissions[name] = " ".join(result.warnings)

    def note_removal(self, name: str) -> None:
        self._alive_until_s[name] = 0

    # -- what hosts do -----------------------------------------------------------------------

    def note_start(self, container: Container) -> None:
        number = int(container.task.service_labels[DEPLOYMENT_LABEL])
        own = self._deployments[number]
        for use in container.uses:
            former = self._deployments[self._users.get((use.name, use.host), number)]
            has_data = bool(self._ledger.disks[use.host].data.get(use.name))
            if has_data and str(former) != str(own) and (former.is_preview or own.is_preview):
                self._ledger.fail(SHARED_DATA, f"{own} starts on {use.name} of {former}")
            self._users[use.name, use.host] = number

    def note_change(self, name: str, host: str, new: Content | None) -> None:
        """Judge that a volume is removed, or gets the `new` content of a backup."""
        number = self._users.pop((name, host), None)
        has_data = bool(self._ledger.disks[host].data.get(name))
        is_newest = host in self._ledger.holders(name)
        renews_old_copy = new is not None and not is_newest  # as a failover after a move does
        if number is not None and has_data and not renews_old_copy:
            self._judge_loss(name, number, is_newest=is_newest)
        if number is not None and not self._deployments[number].is_preview:
            self._users[name, host] = number
            return
        self._ledger.left_behind.discard((name, host))
        if is_newest or new is not None:  # the ledger would miss the data that is given up
            self._ledger.forget(name)
        if new is not None:
            self._copied[name] = new
        elif number is not None:
            self._cluster.seen["volumes of previews removed"] += 1

    def _judge_loss(self, name: str, number: int, *, is_newest: bool) -> None:
        owner = self._deployments[number]
        if not owner.is_preview:
            self._ledger.fail(OTHERS_DATA, f"{name} of {owner}")
        elif is_newest and self._is_alive(owner.stack) and number >= self._first[owner.stack]:
            self._ledger.fail(EARLY_REMOVAL, f"{name} of {owner}")

    # -- between the steps -------------------------------------------------------------------

    def judge(self) -> None:
        """Judge that a preview whose fill has begun runs only with all that it was to get."""
        for host in self._cluster.hosts.values():
            for container in host.running():
                number = int(container.task.service_labels[DEPLOYMENT_LABEL])
                own = self._deployments[number]
                is_filled = own.stack in self._omissions and self._is_alive(own.stack)
                if own.is_preview and is_filled and number >= self._first[own.stack]:
                    self._check_filled(container, self._omissions[own.stack])

    def _check_filled(self, container: Container, omissions: str) -> None:
        for _, use, is_anonymous in container.mounts:
            if f"{use.name} " in omissions or (is_anonymous and use.name not in self._copied):
                continue
            self._cluster.seen["filled volumes judged"] += 1
            present = self._ledger.disks[use.host].data.get(use.name, EMPTY)
            if use.name not in self._copied or not self._copied[use.name] <= present:
                self._ledger.fail(HALF_FILLED, f"{container.name} on {use.name}")

    def check_none_left(self) -> None:
        """Judge that each volume is an ordinary stack's, once all previews are removed."""
        users = ((name, self._deployments[number]) for (name, _), number in self._users.items())
        ordinary = {name for name, user in users if not user.is_preview}
        copied = self._copied.keys() - ordinary  # a failover also gives a volume a backup's data
        for host in self._cluster.hosts.values():
            for name in host.storage.volumes:
                number = self._users.get((name, host.name))
                is_of_preview = number is not None and self._deployments[number].is_preview
                if is_of_preview or (number is None and name in copied):
                    self._ledger.fail(LEFT_OVER, f"{name} on {host.name}")

    def _is_alive(self, name: str) -> bool:
        return self._now_s < self._alive_until_s.get(name, -math.inf)

    @property
    def _now_s(self) -> float:
        return self._cluster.loop.time()
