"""The parts in which the tests on real engines run side by side, and the engine of each.

Each part is a pytest process with hosts of its own. A file that is new runs in the part that has no
list, until it is named here. They start in this order, long ones first, so that all end at about
the same time. `scripts/test` prints how long each took.

The part `slow` needs no engine. It has the tests that `scripts/check` leaves out to stay short.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tools.lab.host import ROOT

DIRECTORIES = ("tests/e2e", "tests/integration", "tests/compat")

NO_ENGINE = ""

ONE_ENGINE = tuple(
    str(path.relative_to(ROOT)) for path in sorted((ROOT / "tests/integration").glob("test_*.py"))
)


@dataclass(frozen=True)
class Part:
    """Tests that share a run.

    Attributes:
        name: of its log and its directory of hosts.
        engine: what STACKYARD_LAB_ENGINE gives to its hosts.
        places: directories and files; none for everything that no other part has.
        is_in_order: the tests of a class, or else of a file, build on each other. So a failed one
            runs again with those before it.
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


PARTS = (
    Part("one-engine", "28", ("tests/compat", *ONE_ENGINE)),
    Part(
        "both-engines",
        "28,20.10",
        (
            "tests/e2e/test_build_engines.py",
            "tests/e2e/test_client_tools.py",
            "tests/e2e/test_compose_projects.py",
            "tests/e2e/test_deploy.py",
            "tests/e2e/test_documents.py",
            "tests/e2e/test_hooks.py",
            "tests/e2e/test_images.py",
            "tests/e2e/test_ipv6_networks.py",
            "tests/e2e/test_isolation.py",
            "tests/e2e/test_kept_logs.py",
            "tests/e2e/test_ports_matrix.py",
            "tests/e2e/test_registry.py",
            "tests/e2e/test_room.py",
            "tests/e2e/test_updates.py",
            "tests/e2e/test_volume_fills.py",
        ),
    ),
    Part("migrate", "20.10", ("tests/e2e/test_migrate.py",), is_in_order=True),
    Part("rest", "20.10"),
    Part("networks", "20.10", ("tests/e2e/network",)),
    Part("hosts", "20.10", ("tests/e2e/test_node_add.py",), is_in_order=True),
    Part(
        "storage",
        "20.10",
        (
            "tests/e2e/test_anonymous_volumes.py",
            "tests/e2e/test_bind_mounts_of_projects.py",
            "tests/e2e/test_large_paths.py",
            "tests/e2e/test_placement_by_paths.py",
            "tests/e2e/test_returning_stacks.py",
            "tests/e2e/test_take_overs.py",
        ),
    ),
    Part("managers", "28", ("tests/e2e/managers",)),
    Part(
        "slow",
        NO_ENGINE,
        selection=("tests/architecture", "tests/scenarios", "tests/simulation", "tests/unit"),
        marks="slow",
    ),
    Part(
        "backups",
        "20.10",
        (
            "tests/e2e/test_backups.py",
            "tests/e2e/test_backups_on_xfs.py",
            "tests/e2e/test_database_recipes.py",
            "tests/e2e/test_offsite_backups.py",
            "tests/e2e/test_postgres_upgrade.py",
            "tests/e2e/test_restore_tests.py",
            "tests/e2e/test_recovery.py",
        ),
    ),
    Part("previews", "20.10", ("tests/e2e/test_previews.py",)),
    Part("upgrade", "20.10", ("tests/e2e/test_cluster_upgrade.py",), is_in_order=True),
    Part(
        "recordings",
        "20.10",
        (
            "tests/e2e/test_recorded_commands.py",
            "tests/e2e/test_docker_py_suite.py",
            "tests/e2e/test_metrics.py",
            "tests/e2e/test_remote_containers.py",
            "tests/e2e/test_typed_commands.py",
        ),
    ),
    Part(
        "nodes",
        "28",
        (
            "tests/e2e/test_healing.py",
            "tests/e2e/test_identity.py",
            "tests/e2e/test_membership.py",
            "tests/e2e/test_nodes.py",
            "tests/e2e/test_rotation.py",
        ),
    ),
    Part("data-plane", "28", ("tests/integration/network",)),
    Part(
        "releases",
        "20.10",
        (
            "tests/e2e/test_encryption_upgrade.py",
            "tests/e2e/test_feature_upgrade.py",
            "tests/e2e/test_project_upgrade.py",
            "tests/e2e/test_upgrade.py",
        ),
    ),
    Part(
        "stacks",
        "20.10",
        (
            "tests/e2e/test_alerts.py",
            "tests/e2e/test_failing_releases.py",
            "tests/e2e/test_interrupted_deployments.py",
            "tests/e2e/test_deploy_exit_codes.py",
            "tests/e2e/test_stack_changes.py",
            "tests/e2e/test_stacks.py",
        ),
    ),
    Part(
        "proxy",
        "20.10",
        (
            "tests/e2e/test_proxy.py",
            "tests/e2e/test_label_proxies.py",
            "tests/e2e/test_cron_jobs.py",
        ),
    ),
    Part(
        "project-data",
        "28,20.10",
        (
            "tests/e2e/test_lost_project_files.py",
            "tests/e2e/test_old_server.py",
            "tests/e2e/test_project_data.py",
        ),
    ),
    Part("engines", "28,20.10", ("tests/e2e/test_engines.py",)),
)


def files_of(part: Part, parts: Sequence[Part] = PARTS) -> list[str]:
    """Return a part's test files, or its selection, relative to the project's root."""
    if part.selection:
        return list(part.selection)
    everything = [
        str(path.relative_to(ROOT))
        for directory in DIRECTORIES
        for path in sorted((ROOT / directory).rglob("test_*.py"))
    ]
    if part.places:
        return [file for file in everything if _is_in(file, part.places)]
    named = [place for other in parts for place in other.places]
    return [file for file in everything if not _is_in(file, named)]


def _is_in(file: str, places: Sequence[str]) -> bool:
    return any(Path(file).is_relative_to(place) for place in places)
