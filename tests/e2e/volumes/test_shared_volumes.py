"""Replicas on a shared volume run on one node, are updated without a gap, and move together."""

from tools.lab.cluster import HOSTS, Cluster, lean, wait_for


def test_replicas_write_to_one_volume_through_an_update_and_a_move(cluster: Cluster) -> None:
    script = "trap 'echo stop >> /u/log; exit' TERM; echo start >> /u/log; sleep 999 & wait"
    update = {"order": "start-first", "monitor": "100ms"}
    web = {**lean(replicas=2, update_config=update), "command": ["sh", "-c", script]}
    report = {
        **lean(restart_policy={"condition": "none"}),
        "command": ["grep", "-q", "stop", "/u/log"],
        "volumes": ["uploads:/u:ro"],
        "x-stack": {"schedule": "0 3 29 2 *"},
    }
    for version in "12":
        services = {"web": {**web, "volumes": ["uploads:/u"], "environment": {"V": version}}}
        services["report"] = report
        volumes = {"uploads": {"x-stack": {"shared": True}}}
        file = cluster.compose_file({"services": services, "volumes": volumes})
        cluster.stack("deploy", "-c", file, "--resolve-image", "never", "photos")
    first, second = cluster.wait_running("photos_web", 2)
    assert first.host == second.host
    log = cluster.enter(first, "cat", "/u/log").stdout.split()
    assert sorted(log) == ["start"] * 4 + ["stop"] * 2
    assert (log[:3], log[-1]) == (["start"] * 3, "stop")

    assert not cluster.tasks("photos_report"), "a job that has never run does not forbid the move"
    target = next(host for host in HOSTS if host != first.host)
    cluster.stack("volume", "move", "photos_uploads", f"h{target}")
    moved = cluster.wait_running("photos_web", 2)
    assert [one.host for one in moved] == [target, target]
    whole = [*log, "stop", "stop", "start", "start"]  # with the last writes on the old node
    wait_for("the log", lambda: cluster.enter(moved[0], "cat", "/u/log").stdout.split() == whole)
    cluster.stack("service", "run", "photos_report")
    assert [one.node for one in cluster.tasks("photos_report")] == [f"h{target}"]
