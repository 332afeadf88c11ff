"""The parts in which the tests on real engines run side by side, and the engine of each.

Each directory of `tests/e2e` is the part of its name. A part is one pytest process, whose tests share
a cluster. The parts start in the order below, long ones first, so that all end at about the same
time. `cpu_seconds.txt` has the cost of each file.

The part `slow` needs no engine. It has the tests that `scripts/check` leaves out to stay short.
"""

from dataclasses import dataclass

from tools.lab.host import ROOT

DIRECTORIES = ("tests/e2e", "tests/integration", "tests/compat")

NO_ENGINE = ""
MIXED = "newest,20.10"
"""The hosts of one cluster take these releases in turn, so no test has to run twice."""


@dataclass(frozen=True)
class Part:
    """Tests that share a run.

    Attributes:
        name: of its log, its directory of hosts and its directory in `tests/e2e`.
        engine: what STACKYARD_LAB_ENGINE gives to its hosts.
        places: its directories if it has none in `tests/e2e`; their subdirectories do not count.
        is_in_order: the tests of a class, or else of a file, build on each other. So an unstable
            one runs again with those before it.
        selection: if given, the directories or single tests that it runs in place of its files.
        marks: the expression with which pytest chooses among its tests.
        has_short_seccomp: its engines have the profile of `tools.lab.seccomp`.
    """

    name: str
    engine: str
    places: tuple[str, ...] = ()
    is_in_order: bool = False
    selection: tuple[str, ...] = ()
    marks: str = "integration or e2e"
    has_short_seccomp: bool = False


_WITHOUT_ENGINES = ("tests/architecture", "tests/scenarios", "tests/simulation", "tests/unit")

PARTS = (
    Part("one-engine", "newest", ("tests/integration", "tests/compat")),
    Part("slow", NO_ENGINE, _WITHOUT_ENGINES, selection=_WITHOUT_ENGINES, marks="slow"),
    Part("migrate", "20.10", is_in_order=True),
    Part("hosts", "20.10", is_in_order=True),
    Part("clients", "20.10"),
    Part("backups", "20.10"),
    Part("databases", MIXED),
    Part("images", MIXED),
    Part("nodes", "newest"),
    Part("managers", "newest"),
    Part("volumes", "20.10"),
    Part("services", MIXED),
    Part("project_files", MIXED),
    Part("compose", MIXED),
    Part("networks", MIXED),
    Part("data-plane", "newest", ("tests/integration/network",)),
    Part("stacks", "20.10"),
    Part("previews", "20.10"),
    Part("manual", MIXED),
    Part("upgrade", "20.10", is_in_order=True),
    Part("applications", MIXED),
    Part("ports", "20.10"),
    Part("proxy", "20.10"),
    Part("monitoring", MIXED),
    Part("access", "20.10"),
)


def files_of(part: Part) -> list[str]:
    """Return a part's test files, or its selection, relative to the project's root."""
    if part.selection:
        return list(part.selection)
    return [
        str(path.relative_to(ROOT))
        for directory in part.places or (f"tests/e2e/{part.name}",)
        for path in sorted((ROOT / directory).glob("test_*.py"))
    ]
