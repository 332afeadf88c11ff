"""Deploys all projects of tools/workloads/compose_projects.txt, from each machine and on each engine.

A "laptop" has the project's directory on no node, and a "manager" on itself only. A "pipeline" uses
TCP and a deploy token, against nodes with `--forbid host-binds`, and so leaves out the projects with
absolute paths.
"""

import argparse
import sys
from contextlib import AbstractContextManager
from pathlib import Path

from tools.lab.cluster import Cluster, three_hosts
from tools.workloads.compose_projects import Project, failures, projects
from tools.workloads.deploying_machines import Machine, compose_host, laptop, manager, pipeline

MACHINES = ("laptop", "manager", "pipeline")


def main() -> int:
    """Print a count for each engine and machine; the exit code says whether all have passed."""
    parser = argparse.ArgumentParser(prog="scripts/soak projects", description=__doc__)
    parser.add_argument("names", metavar="PROJECT", nargs="*", help="default: all")
    parser.add_argument("--engines", default="20.10,newest", help="one after the other")
    parser.add_argument("--machines", default=",".join(MACHINES), help="default: %(default)s")
    parser.add_argument(
        "--compose",
        type=Path,
        metavar="PROGRAM",
        help="try the checks themselves instead, with this Docker Compose on one host",
    )
    arguments = parser.parse_args()
    known = projects()
    kinds = arguments.machines.split(",")
    if unknown := {*arguments.names} - {*known} | {*kinds} - {*MACHINES}:
        parser.error(f"no such project or machine: {', '.join(sorted(unknown))}")
    chosen = [known[name] for name in arguments.names or known]
    has_failed = False
    for engine in arguments.engines.split(","):
        for kind in ["compose"] if arguments.compose else kinds:
            suited = [one for one in chosen if _suits(one, kind)]
            # A new cluster for each, as one that has the volumes of a project goes on with them.
            with three_hosts("projects", "10.76.0.0/24", engine) as cluster:
                cluster.restore()
                with _machine(cluster, kind, suited, arguments.compose) as machine:
                    machine.deploys_twice = True
                    failed = failures(machine, suited)
            for name, text in failed.items():
                print(f"---- {name}\n{text}")
            refused = {one.name for one in suited if one.refusal(machine)}
            running = {one.name for one in suited} - refused
            print(
                f"engine {engine}, {kind}: {len(running - {*failed})} of {len(running)} run, "
                f"{len(refused - {*failed})} of {len(refused)} are refused at their line",
                flush=True,
            )
            has_failed |= bool(failed)
    return int(has_failed)


def _suits(project: Project, kind: str) -> bool:
    if kind == "compose":
        return "checks" in project.parts
    return kind != "pipeline" or not project.mounts_host


def _machine(
    cluster: Cluster, kind: str, chosen: list[Project], compose: Path
) -> AbstractContextManager[Machine]:
    if kind == "compose":
        return compose_host(cluster, compose.absolute())
    if kind == "pipeline":
        return pipeline(cluster, [one.name for one in chosen], may_run=True)
    return laptop(cluster) if kind == "laptop" else manager(cluster)


if __name__ == "__main__":
    sys.exit(main())
