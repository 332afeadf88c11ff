"""The top-level ``jobs`` of a compose file run by hand and on schedule, and never at a deployment."""

import pytest

from tools.lab.cluster import Cluster, lean, wait_for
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


@pytest.mark.variant(of="test_a_job_runs_by_hand_after_those_that_it_needs")
def test_no_other_command_runs_a_job_and_a_schedule_comes_and_goes(cluster: Cluster) -> None:
    with laptop(cluster) as machine:
        project = Checkout(machine, "errands")
        project.write({"extra/note": "mounted"})
        jobs = {
            "reset": job("reset", MANUAL, depends_on=["db"]),
            "broken": job("broken", MANUAL, "echo no way; exit 4"),
            "seed": job("seed", MANUAL, depends_on=["reset"]),
            "both": job("both", MANUAL, depends_on=["seed", "reset"]),
            "late": job("late", MANUAL, depends_on=["broken"]),
            "tool": job("tool", MANUAL, profiles=["tools"]),
        }
        describe(project, **jobs)
        project.type("stack run both")  # before any deployment
        assert ran(project) == ["reset", "seed", "both"]

        project.deploy()
        for command in ("stop", "start --stable 0", "restart --stable 0", "status", "wait"):
            project.type(f"stack {command}")
        project.type(f"stack up -d {AT_ONCE} --force-recreate")
        project.type("stack rollback --stable 0 errands")
        for command in ("scale reset=1", "service run errands_reset"):
            assert "'stack run errands_reset'" in project.type(f"stack {command}", code=1)
        project.deploy()
        assert not [one for one in project.findings() if "without a backup" not in one]
        assert ran(project) == []

        said = project.type("stack run late", code=1)
        assert "no way" in project.type(said.rpartition("see '")[2].partition("'")[0])
        project.type("stack run --no-deps late; stack run tool; cd /; stack run errands_seed")
        assert ran(project) == ["broken", "late", "tool", "reset", "seed"]
        assert "mounted" in project.type("stack run -v ./extra:/extra:ro reset cat /extra/note")

        often = {"manual": False, "schedule": [{"cron": "*/2 * * * * *", "timezone": "Asia/Tokyo"}]}
        describe(project, **{**jobs, "tick": job("tick", often)})
        project.deploy("--strict")
        wait_for("a scheduled run", lambda: "tick" in ran(project))
        for command in ("run tick", "service run errands_tick"):
            assert "manual: false" in project.type(f"stack {command}", code=1)
        describe(project, **{**jobs, "tick": job("tick", MANUAL)})
        project.deploy()
        assert "Runs" not in (cluster.service("errands_tick").get("Schedule") or {})
        assert cluster.service("errands_tick")["Spec"]["Mode"] == {"Replicated": {"Replicas": 0}}

        tick = {
            "image": lean()["image"],
            "command": "echo ticked",
            "triggers": {"schedule": ["@daily"]},
        }
        project.describe({}, jobs={"tick": tick})
        assert "no scheduled runs of tick" in project.deploy("--preview draft")
        assert "ticked" in project.type("stack run draft_tick; stack rm --preview draft")
    cluster.restore()


@pytest.mark.variant(of="test_a_job_runs_by_hand_after_those_that_it_needs")
def test_a_deployment_builds_the_image_of_a_job_without_running_it(cluster: Cluster) -> None:
    with laptop(cluster) as machine:
        project = Checkout(machine, "tasks")
        project.write({"Dockerfile": f"FROM {lean()['image']}\nENV EDITION=built\n"})
        built = job("$$EDITION", MANUAL, build=".")
        del built["image"]
        describe(project, migrate=built)
        project.type("stack deploy --stable 0 --build")
        assert ran(project) == []
        project.type("cd /; stack run tasks_migrate")
        assert ran(project) == ["built"]
    cluster.restore()
