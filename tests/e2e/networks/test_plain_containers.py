"""Plain containers join attachable networks on every node, and are known there by name."""

import subprocess
from functools import partial

from tests.e2e.networks.name_lookups import ASK, eventually, python, resolve
from tests.e2e.networks.plain_containers import address, create, run
from tests.support.network_leftovers import leftovers
from tools.lab.cluster import Cluster, wait_for


def remove(cluster: Cluster, network: str) -> None:
    """Remove a network as soon as the manager knows that it has no containers."""

    def removed() -> bool:
        done: subprocess.CompletedProcess[str] = cluster.docker("network", "rm", network, code=None)
        return done.returncode == 0

    wait_for(f"network {network} to be free", removed)


def test_plain_containers_and_services_resolve_each_others_names(cluster: Cluster) -> None:
    create(cluster, "yard", "--attachable")
    file = cluster.compose_file(
        "networks: {yard: {external: true}}\n"
        "services:\n"
        "  web: {image: 'stackyard/hello:1', networks: [yard], deploy: {mode: global}}\n"
    )
    options = ("--stable", "0", "--resolve-image", "never")
    cluster.stack("deploy", "-c", file, *options, "shop")
    web = cluster.wait_running("shop_web", 3)
    on_worker = run(cluster, 2, "box", "--network", "yard", "--network-alias", "crate")
    on_manager = run(cluster, 1, "bin", "--network", "yard")
    for plain in (on_worker, on_manager):
        eventually("all tasks", 3, lambda p=plain: len(resolve(cluster, p, "tasks.web")))
        answers = python(cluster, plain, ASK, "http://web:8080/", "3").split()
        assert sorted(answers) == sorted(c.id[:12] for c in web)
    where = address(cluster, on_worker, "yard")
    known = ("box", "crate", on_worker.id[:12], "box.yard")
    for asking in (on_manager, *web):
        eventually("its names", [where] * len(known), partial(resolve, cluster, asking, *known))
    assert python(cluster, web[0], ASK, "http://crate:8080/", "1") == on_worker.id[:12]
    shown = cluster.api("GET", "/networks/yard?verbose=true")
    assert {t["Name"] for t in shown["Services"][""]["Tasks"]} == {"box", "bin"}
    assert shown["Services"]["shop_web"]["Tasks"]
    assert on_manager.id in shown["Containers"]
    places = cluster.api("GET", '/tasks?filters={"runtime":["attachment"]}')
    held = {place["Spec"]["NetworkAttachmentSpec"]["ContainerID"]: place for place in places}
    assert held.keys() == {on_worker.id, on_manager.id}
    assert held[on_worker.id]["NetworksAttachments"][0]["Addresses"] == [f"{where}/24"]
    inspected = cluster.docker("inspect", held[on_worker.id]["ID"], "-f", "{{.Spec.Runtime}}")
    assert inspected.stdout.strip() == "attachment"
    for of in (("service", "ps", "shop_web"), ("stack", "ps", "shop"), ("node", "ps", "h2")):
        assert cluster.docker(*of, "-q").stdout.count("\n") == (1 if of[0] == "node" else 3)
    cluster.docker("stop", "-t", "0", "box", host=2)
    eventually("a stopped container's name", ["unknown"], partial(resolve, cluster, web[0], "box"))
    cluster.docker("start", "box", host=2)
    eventually("its name again", [where], partial(resolve, cluster, web[0], "box"))
    refused = cluster.docker("network", "rm", "yard", code=1)
    assert "in use" in refused.stderr
    cluster.docker("rm", "-f", "box", host=2)
    cluster.docker("rm", "-f", "bin")
    cluster.stack("rm", "shop")
    remove(cluster, "yard")
    wait_for("nothing left of the networks", lambda: not leftovers(cluster))


def test_running_containers_can_be_connected_and_disconnected(cluster: Cluster) -> None:
    create(cluster, "yard", "--attachable")
    create(cluster, "barn", "--attachable")
    box = run(cluster, 3, "box", "--network", "yard")
    cow = run(cluster, 2, "cow", "--network", "barn")
    assert resolve(cluster, cow, "box") == ["unknown"]
    cluster.docker("network", "connect", "--alias", "crate", "barn", "box", host=3)
    where = address(cluster, box, "barn")
    for name in ("box", "crate"):
        eventually(name, [where], partial(resolve, cluster, cow, name))
    eventually("cow", [address(cluster, cow, "barn")], partial(resolve, cluster, box, "cow"))
    assert python(cluster, box, ASK, "http://cow:8080/", "1") == cow.id[:12]
    cluster.docker("network", "disconnect", "barn", "box", host=3)
    eventually("the name", ["unknown"], partial(resolve, cluster, cow, "box"))
    cluster.docker("rm", "-f", "box", host=3)
    cluster.docker("rm", "-f", "cow", host=2)
    for network in ("yard", "barn"):
        remove(cluster, network)
    wait_for("nothing left of the networks", lambda: not leftovers(cluster))
