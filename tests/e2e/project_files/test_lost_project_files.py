"""Files of a project that no container has changed follow their service when its node is lost."""

import pytest

from tools.lab.cluster import MANAGER, WORKERS, Cluster, lean, wait_for
from tools.workloads.checkouts import Checkout, Json
from tools.workloads.deploying_machines import laptop

SPARE, LOST = WORKERS


@pytest.mark.variant(of="test_edits_arrive_and_written_files_stay_through_transfers")
def test_settings_without_ro_are_made_anew_and_later_writes_are_set_aside(cluster: Cluster) -> None:
    def describe(proxy_mount: str) -> None:
        mounts = {"proxy": proxy_mount, "editor": "./pages:/pages"}
        services: Json = {name: {**lean(), "volumes": [one]} for name, one in mounts.items()}
        services["mongo"] = {**lean(), "image": "stackyard/mongo-layout:1"}
        project.describe(services)

    def volumes_of_the_lost_node() -> list[str]:
        listed = cluster.lab.engine(LOST, "GET", "/volumes")["Volumes"]
        return [one["Name"] for one in listed if one["Name"].startswith(("off_dir", "off_file"))]

    cluster.load_images("guestbook")
    with laptop(cluster) as machine:
        project = Checkout(machine, "off")
        project.write({"proxy.conf": "listen 80;", "pages/index": "given"})
        describe("./proxy.conf:/etc/proxy.conf")
        for host in (MANAGER, SPARE):
            cluster.stack("node", "update", "--availability", "pause", f"h{host}")
        project.deploy()
        cluster.stack("node", "update", "--availability", "active", f"h{SPARE}")
        for volume in ("off_file-proxy.conf", "off_dir-pages"):
            project.wait_for_content(volume, "given")
        assert project.findings() == [], "nothing here needs a backup"
        editor = project.container("editor")

        cluster.lab.link(LOST, "down")
        cluster.wait_for_node(LOST, "down")
        cluster.enter(editor, "sh", "-c", "echo later >/pages/index")
        for service in ("off_proxy", "off_editor", "off_mongo"):
            wait_for(
                f"{service} to move",
                lambda name=service: [t.node for t in cluster.running_tasks(name)] == [f"h{SPARE}"],
            )
        cluster.lab.link(LOST, "up")
        assert project.inside("proxy", "cat /etc/proxy.conf") == "listen 80;"
        assert project.inside("editor", "cat /pages/index") == "given"

        wait_for(
            "only the written volume to be left, and set aside",
            lambda: ["-aside-" in name for name in volumes_of_the_lost_node()] == [True],
        )
        [aside] = volumes_of_the_lost_node()
        wait_for("the doctor to name it", lambda: any(aside in one for one in project.findings()))
        look = ("run", "--rm", "--network", "none", "-v", f"{aside}:/old", "stackyard/test:1")
        assert cluster.docker(*look, "cat", "/old/index", host=LOST).stdout == "later\n"

        describe("./proxy.conf:/etc/proxy.conf:ro")
        project.deploy("--strict")
        assert project.inside("proxy", "cat /etc/proxy.conf") == "listen 80;"
