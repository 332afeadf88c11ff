"""Which image a deployment takes after a rollback, after ``stack run``, and in a pipeline."""

from pathlib import Path

import pytest

from tests.support.built_project import BROKEN, BuiltProject
from tools.lab.cluster import MANAGER, Cluster, wait_for
from tools.support.small_image import SMALL, import_small

LAPTOP = 2
OTHER_LAPTOP = 3
UP = "up -d --stable 0"
ROLLED_BACK = "its last build was rolled back"


@pytest.mark.variant(of="test_a_rollback_by_the_cluster_counts_although_no_client_sees_it")
def test_an_image_that_was_rolled_back_does_not_return(cluster: Cluster, tmp_path: Path) -> None:
    import_small(cluster.lab, LAPTOP, OTHER_LAPTOP)
    project = BuiltProject(cluster, tmp_path, "returning", LAPTOP)
    project.edit("stale")
    project.stack("build --no-push", host=OTHER_LAPTOP)
    project.edit("good")
    project.stack(f"{UP} --build")
    project.edit(BROKEN)
    project.stack("up -d --build --atomic", code=3)
    project.edit("good")
    with cluster.unchanged("returning_web"):
        assert ROLLED_BACK in project.stack(UP).stderr
        assert "no changes" in project.stack("diff").stdout
    project.stack("down")
    project.stack(UP, host=OTHER_LAPTOP)
    assert project.running_code() == "good"

    project.edit("newer")
    project.stack("build")
    assert project.stack("run -T web cat /code").stdout == "newer"
    in_full = project.stack("run -T returning_web cat /code")
    assert in_full.stdout == "good"
    assert "not the newer one" in in_full.stderr
    assert ROLLED_BACK not in project.stack(UP, host=OTHER_LAPTOP).stderr
    assert project.running_code() == "newer"
    project.stack("rollback returning --stable 0")
    project.stack(UP)
    assert project.running_code() == "good"
    project.stack(f"{UP} --build")  # the same bytes, on purpose
    assert project.running_code() == "newer"


def test_a_rollback_by_the_cluster_counts_although_no_client_sees_it(
    cluster: Cluster, tmp_path: Path
) -> None:
    import_small(cluster.lab, LAPTOP)
    policy = "deploy: {update_config: {failure_action: rollback}}"
    project = BuiltProject(cluster, tmp_path, "unwatched", LAPTOP, policy)
    project.edit("good")
    project.stack(UP)
    project.edit(BROKEN)
    project.stack("deploy --build --detach")
    wait_for("the rollback", lambda: "rollback_completed" in str(cluster.service("unwatched_web")))
    project.stack("down")
    assert ROLLED_BACK in project.stack(UP).stderr
    assert project.running_code() == "good"


@pytest.mark.variant(of="test_a_build_for_run_is_taken_only_by_later_runs_of_its_stack")
def test_an_experiment_on_the_manager_is_not_deployed(cluster: Cluster, tmp_path: Path) -> None:
    """There a deployment also finds the images of the engine that has built them."""
    import_small(cluster.lab, MANAGER)
    project = BuiltProject(cluster, tmp_path, "trying", MANAGER)
    for code in ("first", "second"):
        project.edit(code)
        assert project.stack("run -T --build web cat /code").stdout == code
    project.edit("release")
    assert project.stack("run -T web cat /code").stdout == "second"
    project.stack(UP)
    assert project.running_code() == "release"


@pytest.mark.variant(of="test_a_token_gets_an_administrators_image_once_its_stack_has_had_it")
def test_a_pipeline_is_told_how_to_use_an_administrators_image(cluster: Cluster) -> None:
    import_small(cluster.lab, MANAGER)
    cluster.lab.enter(MANAGER, "docker", "tag", SMALL, "tools/box:1")
    target = f"unix://{cluster.lab.host(MANAGER).stackd_socket}"
    push = ("stack", "-H", target, "image", "push", "tools/box:1")
    pinned = cluster.lab.enter(MANAGER, *push).stdout.strip()
    made = cluster.stack("token", "create", "boxing", "--stack", "ci").stdout
    env = {"STACK_TOKEN": next(word for word in made.split() if word.startswith("stk_"))}

    def deploy(image: str, code: int) -> str:
        on_worker = {"placement": {"constraints": ["node.hostname == h3"]}}
        file = cluster.compose_file({"services": {"box": {"image": image, "deploy": on_worker}}})
        return cluster.stack("deploy", "--stable", "0", "-c", file, "ci", env=env, code=code).stderr

    try:
        refusal = deploy("tools/box:1", code=1)  # although the manager's engine has a copy
        assert "may not use the pushed image tools/box: write `image: tools/box:1@" in refusal
        assert cluster.api("GET", "/services") == []
        deploy(pinned, code=0)
        assert "warning" not in deploy("tools/box:1", code=0)
        assert [one.host for one in cluster.wait_running("ci_box", 1)] == [3]
    finally:
        cluster.stack("token", "rm", "boxing")
