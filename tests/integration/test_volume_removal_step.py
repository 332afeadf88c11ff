"""The steps of `stack node uninstall` that remove volumes and leftovers, on a real engine."""

from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from tools.lab.host import ROOT


def test_only_the_leftover_containers_of_tasks_go_with_their_volumes(engine) -> None:
    for name, labels in (("of-task", {CLUSTER_LABEL: "c"}), ("of-owner", {})):
        body = {"Image": engine.image, "Cmd": ["true"], "Labels": labels}
        body["HostConfig"] = {"Binds": [f"{name}:/data"]}
        engine.api("POST", f"/containers/create?name={name}", body)
    steps = (ROOT / "stack/hosts/steps.sh").read_text()
    script = "remove_volumes of-task; remove_volumes of-owner || echo refused"
    assert engine.enter("sh", "-ec", f"{steps}\n{script}") == "refused\n"
    assert [one["Names"] for one in engine.containers()] == [["/of-owner"]]
    engine.clear()
    engine.api("DELETE", "/volumes/of-owner")
    assert "of-task" not in [one["Name"] for one in engine.api("GET", "/volumes")["Volumes"] or ()]


def test_what_a_slow_node_has_left_is_removed_but_no_data_and_nothing_of_the_owner(engine) -> None:
    for name, labels in (("of-task", {CLUSTER_LABEL: "c"}), ("of-owner", {})):
        engine.api("POST", "/networks/create", {"Name": name, "Labels": labels})
        body = {"Image": engine.image, "Cmd": ["true"], "Labels": labels, "Volumes": {"/data": {}}}
        engine.api("POST", f"/containers/create?name={name}", body)
    [mount] = engine.api("GET", "/containers/of-task/json")["Mounts"]
    steps = (ROOT / "stack/hosts/steps.sh").read_text()
    engine.enter("sh", "-ec", f"{steps}\nfinish_leaving")
    assert [one["Names"] for one in engine.containers()] == [["/of-owner"]]
    assert "of-task" not in [one["Name"] for one in engine.api("GET", "/networks")]
    engine.clear()
    engine.api("DELETE", "/networks/of-owner")  # both fail unless they are still there
    engine.api("DELETE", f"/volumes/{mount['Name']}")
