"""The step that freezes a container whose control group belongs to systemd, in version 2."""

from contextlib import closing

from tools.lab.cluster import wait_for
from tools.lab.real_server import PATIENCE_S
from tools.server.site import SERVER, Site, eventually, expect
from tools.workloads.held_pause import BALLAST, KILL_GUARD, SAVE, HeldPause


def freeze(site: Site) -> None:
    """Pause the database while systemd reloads, processes are killed, and it is told to stop."""
    run = site.server.run
    groups = run("docker info -f '{{.CgroupDriver}} {{.CgroupVersion}}'")
    expect("the control groups", groups.split(), ["systemd", "2"])
    db = run("docker ps -q --no-trunc -f label=com.docker.swarm.service.name=shop_db").strip()

    def is_frozen() -> bool:
        return "frozen 1" in run(f"cat /sys/fs/cgroup/system.slice/docker-{db}.scope/cgroup.events")

    site.type("stack backup run shop_data")
    site.in_container(SERVER, "shop_db", f"{BALLAST} >/tmp/ballast")
    with _held(site) as pause:
        run("systemctl daemon-reload")
        expect("frozen", is_frozen(), wanted=True)
        expect("the state", run(f"docker inspect -f '{{{{.State.Status}}}}' {db}"), "running\n")
        expect("the snapshot's error", pause.finish(), "")
    expect("frozen afterwards", is_frozen(), wanted=False)

    kills = {
        "the guard": KILL_GUARD,
        "stackd": "kill -KILL $stackd",
        "both": f"kill -STOP $stackd; {KILL_GUARD} kill -KILL $stackd",
    }
    for victim, script in kills.items():
        with _held(site) as pause:
            expect("frozen", is_frozen(), wanted=True)
            run(f"stackd=$(systemctl show -P MainPID stackd); {script}")
            eventually(f"the thaw after killing {victim}", lambda: not is_frozen())
            error = pause.finish()
            print(f"after killing {victim}: {error}", flush=True)
            expect("a failed snapshot", bool(error), wanted=True)

    with _held(site) as pause:
        run(f"docker stop -t 300 {db}")
        code = run(f"docker inspect -f '{{{{.State.ExitCode}}}}' {db}")
        expect("the exit code of SIGTERM", code, "143\n")
        expect("a failed snapshot", "was stopped" in pause.finish(), wanted=True)
    eventually("a new database", lambda: site.in_container(SERVER, "shop_db", "rm -v /tmp/ballast"))


def _held(site: Site) -> closing[HeldPause]:
    command = site.hosts.argv_on_laptop("stack", *SAVE, "shop_data")
    return closing(wait_for("a pause", lambda: HeldPause(command), limit_s=PATIENCE_S, pause_s=5))
