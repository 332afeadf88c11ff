"""The *server events*, which strike a whole server. `tools.visitors.server_cases` runs them.

To add one, write its fault in `tools.lab.faults`, list it in `SERVER_EVENTS`, and give its cause a
line in `CAUSES`.

The *key part* of the site is its web replica in the form `plain`, and its database in `guide`. Each
event repairs its server, also after an error. The faults differ from real ones in these ways:

* A stall sends SIGSTOP to all processes of the key part's host, with those of its containers.
* The lab's hosts have no systemd, so the event plays its watchdog. It kills a hung daemon after 20
  seconds, waits for the unit's `RestartSec`, and starts the daemon again.
* A failing disk is an ext4 file system that is shut down with `FS_IOC_SHUTDOWN`, so open files fail
  too, and so may reads. A change of a node's label then makes the manager write.
* The cluster's visitor acts as the guide's load balancer. It checks each node every two seconds.
  Two failed checks take a node out, and two good ones bring it back. If all are out, it uses all.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager
from enum import Enum
from typing import NamedTuple

from tools.lab import faults
from tools.lab.lab import Lab
from tools.visitors.project import FORMS

LOSS_PERCENT = 20
WATCHDOG_S = 20
"""systemd kills a daemon that has hung for so long."""
SHORT_FAILOVER = "30s"
"""Some faults have to outlast `failover_after`."""


class Cause(NamedTuple):
    """Regular expressions that one finding of the doctor must all match.

    `{host}` stands for the name of the struck host, and `anywhere` is sought in node and text.
    """

    node: str = ""
    check: str = ""
    text: str = ""
    anywhere: str = ""


CAUSES = {
    "stall": Cause(node="{host}", text="stood still"),
    "loss": Cause(text="loses packets", anywhere="{host}"),
    "path": Cause(text="has no connection with", anywhere="{host}"),
    "stackd": Cause(
        node="{host}", text="is down: heartbeat failure; its host responds|did not respond in time"
    ),
    "netd": Cause(node="{host}", check="stack-netd"),
    "engine": Cause(node="{host}", text="engine|Engine"),
    "power": Cause(node="{host}", text="is down.*its host does not respond"),
}


class Target(Enum):
    """Which host an event strikes.

    The *key part* of the site is its only web replica in the plain form, and else its database.
    """

    KEY_PART = "the host of the key part, in either role"
    KEY_PART_ON_FOLLOWER = "the host of the key part, which is a follower"
    KEY_PART_ON_LEADER = "the host of the key part, which is the leader"
    KEY_PART_BESIDE_PROXY = "the host of the key part, which also runs the proxy"
    WEB = "a follower with a web replica and without the database"


class Scene(NamedTuple):
    """The struck `host`, and the cluster's `leader` when the fault begins."""

    lab: Lab
    host: int
    leader: int


class ServerEvent(NamedTuple):
    """A fault, and what is asked of the cluster during it.

    Attributes:
        duration_s: of the fault. One that waits for an alert or a lock may last longer.
        cause: a key of `CAUSES`.
        forms: it runs in these, unless one of `other_forms` is asked for.
        has_compose: Compose's server gets the same fault, and the database driver is patient.
        is_named_afterwards: the doctor is asked after the fault, and not during it.
        is_reported_everywhere: the status and an alert must name the cause too.
        holds_lock: the struck host's web replica holds a lock in the database.
        needs_disk: the struck host gets a disk of its own first.
        strikes_leader_too: so the leader runs no commands either.
    """

    name: str
    summary: str
    fault: Callable[[Scene], AbstractContextManager[None]]
    target: Target
    duration_s: int
    cause: str
    forms: tuple[str, ...] = ("guide",)
    other_forms: tuple[str, ...] = ()
    failover_after: str = "2m"
    has_compose: bool = False
    is_named_afterwards: bool = False
    is_reported_everywhere: bool = False
    holds_lock: bool = False
    needs_disk: bool = False
    strikes_leader_too: bool = False

    def forms_to_run(self, wanted: str | None) -> tuple[str, ...]:
        """Return the forms of a run with `--form wanted`, or without that option."""
        if wanted is None:
            return self.forms
        return (wanted,) if wanted in self.forms + self.other_forms else ()


def _stall(duration_s: int, role: str, form: str) -> ServerEvent:
    return ServerEvent(
        f"stall-{duration_s}-{role}",
        f"All processes of the {role} with the key part stand still for {duration_s} seconds.",
        lambda scene: faults.stalled(scene.lab, scene.host),
        Target.KEY_PART_ON_LEADER if role == "leader" else Target.KEY_PART_ON_FOLLOWER,
        duration_s,
        cause="stall",
        forms=(form,),
        other_forms=FORMS,
        has_compose=True,
        is_named_afterwards=True,
    )


SERVER_EVENTS = (
    _stall(6, "follower", "plain"),
    _stall(15, "follower", "guide"),
    _stall(6, "leader", "guide"),
    _stall(15, "leader", "plain"),
    ServerEvent(
        "blocked-tunnels",
        "The tunnels of the database's host are blocked, until an alert has come.",
        lambda scene: faults.blocked_tunnels(scene.lab, scene.host),
        Target.KEY_PART_BESIDE_PROXY,
        duration_s=40,
        cause="path",
        is_reported_everywhere=True,
    ),
    ServerEvent(
        "packet-loss",
        "A host without the database loses a fifth of its packets.",
        lambda scene: faults.losing_packets(scene.lab, scene.host, LOSS_PERCENT),
        Target.WEB,
        duration_s=40,
        cause="loss",
        has_compose=True,
    ),
    ServerEvent(
        "blocked-tunnels-web",
        "The tunnels of a host without the database are blocked.",
        lambda scene: faults.blocked_tunnels(scene.lab, scene.host),
        Target.WEB,
        duration_s=40,
        cause="path",
    ),
    ServerEvent(
        "hung-stackd",
        "The stackd beside the key part hangs, until the watchdog restarts it.",
        lambda scene: faults.hung_daemon(scene.lab, scene.host, "stackd"),
        Target.KEY_PART,
        duration_s=WATCHDOG_S,
        cause="stackd",
        forms=FORMS,
    ),
    ServerEvent(
        "cut-link",
        "The leader and the database's host do not reach each other.",
        lambda scene: faults.cut_link(scene.lab, scene.host, scene.leader),
        Target.KEY_PART_ON_FOLLOWER,
        duration_s=60,
        cause="path",
        failover_after=SHORT_FAILOVER,
        strikes_leader_too=True,
    ),
    ServerEvent(
        "hung-netd",
        "The stack-netd beside the database hangs, until the watchdog restarts it.",
        lambda scene: faults.hung_daemon(scene.lab, scene.host, "netd"),
        Target.KEY_PART,
        duration_s=WATCHDOG_S,
        cause="netd",
    ),
    ServerEvent(
        "hung-dockerd",
        "The dockerd of the database's host hangs.",
        lambda scene: faults.hung_engine(scene.lab, scene.host),
        Target.KEY_PART,
        duration_s=90,
        cause="engine",
        failover_after=SHORT_FAILOVER,
    ),
    ServerEvent(
        "power-cut-in-transaction",
        "A host loses power while its web replica holds a lock in the database.",
        lambda scene: faults.power_cut(scene.lab, scene.host),
        Target.WEB,
        duration_s=40,
        cause="power",
        holds_lock=True,
    ),
    ServerEvent(
        "read-only-disk",
        "The disk of a manager without the database takes no more writes.",
        lambda scene: faults.failed_disk(scene.lab, scene.host),
        Target.WEB,
        duration_s=45,
        cause="stackd",
        needs_disk=True,
    ),
)
