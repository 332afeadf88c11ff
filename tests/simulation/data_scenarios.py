"""Makes the scenarios of `data_simulation`: from a seed, a compose file and a list of steps."""

from random import Random
from typing import Literal, NamedTuple

STEPS = 10
HOSTS = ("h1", "h2", "h3")

Project = dict[str, tuple[str, ...]]
"""The mounts of each service, each as ``SOURCE[:OPTION]``; `data_compose_file` explains them."""

LocalData = Literal["missing", "empty", "tracked", "untracked"]

_PROJECTS: tuple[Project, ...] = (
    {"db": ("plain",)},
    {"db": ("saved",)},
    {"db": ("fenced",)},
    {"db": ("fenced", "log")},
    {"db": ("/srv/db",)},
    {"db": ("slot",)},
    {"web": ("shared",)},
    {"db": ("fenced", "plain")},
    {"db": ("saved", "/srv/db")},
    {"db": ("saved",), "job": ("saved:ro", "plain")},
    {"app": ("/srv/app",), "job": ("/srv/app/in",)},
    {"db": ("./data",)},
    {"db": ("./data:saved", "./conf")},
    {"db": ("./redis:fenced", "./site.conf:ro")},
    {"db": ("./redis",)},
    {"db": ("./app.db",)},
    {"db": ("./state/db",)},
    {"web": ("./uploads",), "job": ("./uploads:ro",)},
    {"web": ("./nginx.conf", "./www:ro")},
    {"web": ("./conf",), "job": ("./conf:ro", "./site.conf:ro")},
    {"app": ("./src",)},
    {"db": ("VOLUME",)},
    {"db": ("saved", "VOLUME")},
    {"db": ("anonymous", "./conf")},
    {"web": ("idle", "./nginx.conf")},
)

_WEIGHTS = {
    "update": 2,
    "rename_service": 2,
    "rename_volume": 1,
    "scale": 4,
    "roll_back": 2,
    "remove": 1,
    "stop": 1,
    "start": 1.5,
    "restart": 1,
    "run": 2.5,
    "end_run": 1,
    "edit": 4,
    "deploy_again": 3,
    "work_locally": 3,
    "use_compose": 2.5,
    "toggle_read_only": 0.7,
    "write_late": 2,
    "discard_anonymous": 0.7,
    "drain": 1.5,
    "reboot": 0.5,
    "activate": 1,
    "move": 4,
    "use": 1,
    "prune": 2,
    "remove_volume": 1,
    "remove_node": 1.5,
    "back_up": 1.5,
    "verify": 1,
    "go_back": 1,
    "ruin": 1,
    "recover": 2,
    "follow_advice": 1,
    "back_up_cluster": 1,
    "restore_cluster": 1.5,
    "lose_node": 4,
    "lose_server": 2,
    "long_outage": 2.5,
    "heal": 5,
    "lose_leader": 2,
    "delay_reports": 2,
    "crash": 1,
}
_OF_BACKUPS = ("back_up", "verify", "go_back", "ruin", "recover", "long_outage", "follow_advice")
_OF_VOLUMES = ("move", "prune", "remove_volume")
_OF_PATHS = ("deploy_again", "toggle_read_only")
_ANONYMOUS = frozenset({"VOLUME", "anonymous"})
_BACKED_UP = frozenset({"saved", "fenced", "log", "shared", "slot"})
_SELDOM_WRITTEN = frozenset({"./conf", "./nginx.conf", "./src", "idle"})
_READ = _SELDOM_WRITTEN | {"./www", "./site.conf"}

_THEMES = (
    "update rename_service scale roll_back lose_node heal",
    "move drain prune lose_node lose_leader delay_reports heal",
    "move use recover lose_node restore_cluster heal",
    "back_up verify ruin go_back follow_advice use restore_cluster",
    "long_outage recover lose_leader update heal",
    "run end_run stop start restart update crash",
)
"""Kinds of steps that meet in a scenario, beside some random ones."""

_THEMES_OF_PROJECTS = {
    "edit": "edit deploy_again roll_back write_late remove toggle_read_only",
    "work_locally": "work_locally deploy_again roll_back remove rename_volume",
    "use_compose": "use_compose deploy_again update remove move",
    "write_late": "write_late delay_reports lose_node lose_server drain heal",
    "discard_anonymous": "update stop start drain lose_server delay_reports heal",
}
"""Further themes, each for the projects to which one kind of step fits."""

_FAULTS = ("lose_node", "heal", "lose_leader", "crash")
_WAITS_S = (0.0, 0.15, 0.3, 1.0, 6.0, 6.0, 6.0)
_LOCAL_DATA: tuple[LocalData, ...] = ("missing", "empty", "tracked", "untracked")
_REPLICAS = {"slot": (2, 3), "shared": (1, 2), "saved": (1,), "fenced": (1,)}


class Step(NamedTuple):
    """A method of `DataSimulation`, the number from which it chooses, and the time until the next.

    A fault with `after_s` happens that much later, in the middle of the next steps.
    """

    kind: str
    choice: int = 0
    wait_s: float = 6.0
    after_s: float = 0.0


class Scenario(NamedTuple):
    """All that a run depends on.

    Attributes:
        local_data: what the laptop has at first in the paths that hold data.
        server: the host that has a checkout of the project.
        look_s: how long a host takes to notice what a container has written.
        has_block: all volumes of the stack get backups, also before deployments.
        constraint: of the placement of all services.
    """

    project: Project
    steps: tuple[Step, ...]
    replicas: int = 1
    order: str = "stop-first"
    stops_s: tuple[float, ...] = (0.5, 0.5, 0.5)
    has_git: bool = True
    local_data: LocalData = "missing"
    server: str = "h1"
    look_s: float = 0.1
    has_block: bool = False
    constraint: str = ""

    @property
    def sources(self) -> list[str]:
        """The sources of all mounts."""
        mounts = (mount for mounts in self.project.values() for mount in mounts)
        return sorted({mount.partition(":")[0] for mount in mounts})


def scenario_of(seed: int) -> Scenario:
    """Return a random scenario."""
    rng = Random(seed)
    project = rng.choice(_PROJECTS)
    first_mount = next(iter(project.values()))[0]
    return Scenario(
        project,
        (*_steps(rng, project), Step("heal", seed, 10.0)),
        replicas=rng.choice(_REPLICAS.get(first_mount, (1, 1, 1, 2))),
        order=rng.choice(("stop-first", "start-first")),
        stops_s=tuple(rng.choice((0.3, 2.0)) for _ in HOSTS),
        has_git=rng.random() < 0.7,
        local_data=rng.choice(_LOCAL_DATA),
        server=rng.choice(HOSTS),
        look_s=rng.choice((0.1, 0.1, 3.0)),
    )


def _steps(rng: Random, project: Project) -> list[Step]:
    words = {word for mounts in project.values() for one in mounts for word in one.split(":")}
    unfit = _unfit_kinds(words)
    own_themes = [theme for kind, theme in _THEMES_OF_PROJECTS.items() if kind not in unfit]
    share = rng.choice((0.05, 0.15, 0.5))
    theme = rng.choice(own_themes if own_themes and rng.random() < 0.6 else _THEMES).split()
    kinds = [k for k in _WEIGHTS if k not in unfit and (k in theme or rng.random() < share)]
    kinds = kinds or ["update"]
    chosen = rng.choices(kinds, [_WEIGHTS[kind] for kind in kinds], k=STEPS)
    if "restore_cluster" in chosen:
        chosen.insert(rng.randint(0, chosen.index("restore_cluster")), "back_up_cluster")
    steps = [Step("update", rng.randrange(1 << 30), rng.choice(_WAITS_S[1:]))]
    if "use_compose" not in unfit and rng.random() < 0.4:
        steps.insert(0, Step("use_compose", 0, 0.0))
    for kind in chosen:
        step = Step(kind, rng.randrange(1 << 30), rng.choice(_WAITS_S))
        if kind in _FAULTS and rng.random() < 0.3:
            step = step._replace(wait_s=0.0, after_s=round(rng.uniform(0.1, 3), 1))
        steps.append(step)
    return steps


def _unfit_kinds(words: set[str]) -> set[str]:
    """Return the steps that would do nothing in a project with these sources and options."""
    paths = {word for word in words if word.startswith("./")}
    has_volumes = any(not word.startswith("/") for word in words)
    needs = {
        _OF_BACKUPS: bool(words & _BACKED_UP),
        _OF_VOLUMES: has_volumes,
        _OF_PATHS: bool(paths),
        ("work_locally",): bool(paths - _READ),
        ("use_compose",): bool(paths - _READ) or "./src" in paths,
        ("edit",): bool(paths & _READ),
        ("lose_server",): bool(paths or words & _ANONYMOUS),
        ("write_late",): bool(words & _SELDOM_WRITTEN),
        ("discard_anonymous",): bool(words & _ANONYMOUS),
    }
    return {kind for kinds, is_fit in needs.items() if not is_fit for kind in kinds}
