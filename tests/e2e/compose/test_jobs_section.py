"""The top-level ``jobs`` of a compose file run by hand, and never at a deployment."""

from tools.lab.cluster import Cluster, lean
from tools.workloads.checkouts import AT_ONCE, Checkout, Json
from tools.workloads.deploying_machines import laptop

MANUAL = {"manual": True}


def job(word: str, triggers: Json, script: str = "", **more: object) -> Json:
    """A job that appends its word to a file of the service `db`."""
    return {
        "image": lean()["image"],
        "network_mode": "host",
        "command": ["sh", "-c", f"echo {word} >>/data/ran; {script}"],
        "volumes": ["data:/data"],
        "triggers": triggers,
        **more,
    }


def describe(project: Checkout, **jobs: Json) -> None:
    services = {"db": {**lean(), "volumes": ["data:/data"]}}
    project.describe(services, jobs=jobs, volumes={"data": {}})


def ran(project: Checkout) -> list[str]:
    """Return the words since the last call."""
    return project.inside("db", "touch /data/ran; cat /data/ran; : >/data/ran").split()


def test_a_job_runs_by_hand_after_those_that_it_needs(cluster: Cluster) -> None:
    with laptop(cluster) as machine:
        project = Checkout(machine, "chores")
        describe(
            project,
            reset=job("reset", MANUAL, 'exit "$${CODE:-0}"', depends_on=["db"]),
            seed=job("seed", MANUAL, "echo seeded; exit 3", depends_on=["reset"]),
        )
        project.deploy("--atomic --strict --profile '*'")
        assert "'stack run seed' does" in project.type(f"stack up -d {AT_ONCE} seed")
        assert ran(project) == []
        assert "seeded" in project.type("stack run seed", code=3)
        assert ran(project) == ["reset", "seed"]
    cluster.restore()
