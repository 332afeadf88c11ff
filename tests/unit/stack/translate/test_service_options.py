from typing import Any

import pytest

from stack.errors import UsageError
from stack.translate.service_options import Changes, changed_spec

BASE: dict[str, Any] = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "a"}}}


def test_settings_are_changed_and_others_are_kept() -> None:
    spec = changed_spec(
        BASE,
        Changes(
            settings={
                "stop-grace-period": "1m30s",
                "limit-cpu": "0.5",
                "reserve-memory": "64m",
                "update-failure-action": "rollback",
                "rollback-max-failure-ratio": "0.25",
                "entrypoint": "sh -c 'a b'",
                "health-cmd": "true",
            }
            | {"init": True, "tty": False},
        ),
    )
    container = spec["TaskTemplate"]["ContainerSpec"]
    assert container == {
        "Image": "a",
        "StopGracePeriod": 90_000_000_000,
        "Command": ["sh", "-c", "a b"],
        "Healthcheck": {"Test": ["CMD-SHELL", "true"]},
        "Init": True,
        "TTY": False,
    }
    assert spec["TaskTemplate"]["Resources"] == {
        "Limits": {"NanoCPUs": 500_000_000},
        "Reservations": {"MemoryBytes": 64 << 20},
    }
    assert spec["UpdateConfig"] == {"FailureAction": "rollback", "Parallelism": 1}
    assert spec["RollbackConfig"] == {"MaxFailureRatio": 0.25, "Parallelism": 1}
    assert BASE == {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "a"}}}


@pytest.mark.parametrize(
    ("name", "text", "path", "item"),
    [
        ("env", "A=1=2", ("TaskTemplate", "ContainerSpec", "Env"), "A=1=2"),
        ("constraint", "node.role==worker", ("TaskTemplate", "Placement", "Constraints"),
         "node.role==worker"),
        ("placement-pref", "spread=node.labels.z", ("TaskTemplate", "Placement", "Preferences"),
         {"Spread": {"SpreadDescriptor": "node.labels.z"}}),
        ("publish", "8080:80", ("EndpointSpec", "Ports"),
         {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"}),
        ("publish", "8080:80/udp", ("EndpointSpec", "Ports"),
         {"Protocol": "udp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"}),
        ("publish", "mode=host,published=8080,target=80,protocol=udp", ("EndpointSpec", "Ports"),
         {"Protocol": "udp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}),
        ("mount", "type=bind,source=/a,target=/b,readonly",
         ("TaskTemplate", "ContainerSpec", "Mounts"),
         {"Type": "bind", "Source": "/a", "Target": "/b", "ReadOnly": True}),
        ("mount", "type=tmpfs,dst=/b,tmpfs-size=1m", ("TaskTemplate", "ContainerSpec", "Mounts"),
         {"Type": "tmpfs", "Target": "/b", "TmpfsOptions": {"SizeBytes": 1 << 20}}),
        ("network", "name=front,alias=www", ("TaskTemplate", "Networks"),
         {"Target": "front", "Aliases": ["www"]}),
        ("secret", "source=key,target=k.pem,uid=7,mode=0440",
         ("TaskTemplate", "ContainerSpec", "Secrets"),
         {"name": "key", "File": {"Name": "k.pem", "UID": "7", "GID": "0", "Mode": 0o440}}),
        ("generic-resource", "gpu=2", ("TaskTemplate", "Resources", "Reservations",
         "GenericResources"), {"DiscreteResourceSpec": {"Kind": "gpu", "Value": 2}}),
        ("ulimit", "nofile=1:2", ("TaskTemplate", "ContainerSpec", "Ulimits"),
         {"Name": "nofile", "Soft": 1, "Hard": 2}),
        ("publish", "mode=host,target=80", ("EndpointSpec", "Ports"),
         {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 0, "PublishMode": "host"}),
        ("mount", "type=bind,src=/a,dst=/b,ro,bind-recursive=readonly,bind-propagation=rprivate",
         ("TaskTemplate", "ContainerSpec", "Mounts"),
         {"Type": "bind", "Source": "/a", "Target": "/b", "ReadOnly": True,
          "BindOptions": {"Propagation": "rprivate", "ReadOnlyForceRecursive": True}}),
        ("mount", ("src=d,dst=/b,volume-subpath=x,volume-label=a=b=c,volume-label=d,"
                   "volume-driver=local,volume-opt=type=nfs,volume-opt=device=:/x,"
                   "consistency=Default"),
         ("TaskTemplate", "ContainerSpec", "Mounts"),
         {"Type": "volume", "Source": "d", "Target": "/b", "Consistency": "default",
          "VolumeOptions": {"Subpath": "x", "Labels": {"a": "b=c", "d": ""},
                            "DriverConfig": {"Name": "local",
                                             "Options": {"type": "nfs", "device": ":/x"}}}}),
        ("mount", "type=tmpfs,dst=/b,tmpfs-mode=1770", ("TaskTemplate", "ContainerSpec", "Mounts"),
         {"Type": "tmpfs", "Target": "/b", "TmpfsOptions": {"Mode": 0o1770}}),
        ("network", "name=front,driver-opt=a=b", ("TaskTemplate", "Networks"),
         {"Target": "front", "Aliases": [], "DriverOpts": {"a": "b"}}),
        ("host", "db:10.0.0.5", ("TaskTemplate", "ContainerSpec", "Hosts"), "10.0.0.5 db"),
    ],
)  # fmt: skip
def test_items_are_added_to_lists(
    name: str, text: str, path: tuple[str, ...], item: object
) -> None:
    found: Any = changed_spec(BASE, Changes(added={name: [text]}))
    for part in path:
        found = found[part]
    assert found == [item]


def test_items_are_replaced_and_removed_by_name() -> None:
    spec = changed_spec(
        BASE,
        Changes(
            added={"env": ["A=1", "B=1"], "label": ["x=1", "y=1"], "publish": ["80:80", "81:81"]}
        ),
    )
    spec = changed_spec(
        spec,
        Changes(
            added={"env": ["A=2"], "label": ["x=2"], "publish": ["80:80"]},
            removed={"env": ["B"], "label": ["y"], "publish": ["81/tcp"]},
        ),
    )
    assert spec["TaskTemplate"]["ContainerSpec"]["Env"] == ["A=2"]
    assert spec["Labels"] == {"x": "2"}
    assert [port["PublishedPort"] for port in spec["EndpointSpec"]["Ports"]] == [80]


def test_a_target_may_have_several_ports_and_a_host_name_several_addresses() -> None:
    added = {"publish": ["8080:80", "8090-8091:80"], "host": ["db:10.0.0.1", "db:::1"]}
    spec = changed_spec(BASE, Changes(added=added))
    spec = changed_spec(spec, Changes(added={"publish": ["9000:90"], "host": ["x:10.0.0.2"]}))
    ports = [port["PublishedPort"] for port in spec["EndpointSpec"]["Ports"]]
    assert ports == [8080, 8090, 8091, 9000]
    hosts = spec["TaskTemplate"]["ContainerSpec"]["Hosts"]
    assert hosts == ["10.0.0.1 db", "::1 db", "10.0.0.2 x"]
    spec = changed_spec(spec, Changes(removed={"publish": ["80"], "host": ["db"]}))
    assert [port["PublishedPort"] for port in spec["EndpointSpec"]["Ports"]] == [9000]
    assert spec["TaskTemplate"]["ContainerSpec"]["Hosts"] == ["10.0.0.2 x"]


def test_a_changed_log_driver_loses_the_old_options() -> None:
    spec = changed_spec(
        BASE, Changes(settings={"log-driver": "json-file"}, added={"log-opt": ["max-size=1m"]})
    )
    spec = changed_spec(
        spec, Changes(settings={"log-driver": "syslog"}, added={"log-opt": ["tag=x"]})
    )
    assert spec["TaskTemplate"]["LogDriver"] == {"Name": "syslog", "Options": {"tag": "x"}}


def test_setting_an_interval_enables_health_checks_again() -> None:
    spec = changed_spec(BASE, Changes(without_healthcheck=True))
    spec = changed_spec(spec, Changes(settings={"health-interval": "5s"}))
    assert spec["TaskTemplate"]["ContainerSpec"]["Healthcheck"] == {"Interval": 5_000_000_000}


@pytest.mark.parametrize(
    ("name", "item", "removed"),
    [
        ("secret", "source=key,target=k.pem", ["key", "k.pem"]),
        ("host", "db:10.0.0.5", ["db", "db:10.0.0.5"]),
        ("publish", "8080:80", ["80", "80/tcp", "8080:80"]),
        ("publish", "8080:80/udp", ["80/udp", "8080:80/udp"]),
    ],
)
def test_an_item_can_be_removed_by_its_different_names(
    name: str, item: str, removed: list[str]
) -> None:
    filled = changed_spec(BASE, Changes(added={name: [item]}))
    for text in removed:
        left = changed_spec(filled, Changes(removed={name: [text]}))
        with pytest.raises(UsageError, match="there is none"):
            changed_spec(left, Changes(removed={name: [text]}))


def test_a_range_of_ports_is_expanded() -> None:
    spec = changed_spec(BASE, Changes(added={"publish": ["8000-8001:80-81/udp"]}))
    ports = [(p["PublishedPort"], p["TargetPort"]) for p in spec["EndpointSpec"]["Ports"]]
    assert ports == [(8000, 80), (8001, 81)]


def test_a_capability_is_either_added_or_dropped() -> None:
    def after(added: list[str], dropped: list[str], spec: dict[str, Any] = BASE) -> dict[str, Any]:
        return changed_spec(spec, Changes(added={"cap-add": added, "cap-drop": dropped}))

    def capabilities(spec: dict[str, Any]) -> tuple[Any, Any]:
        container = spec["TaskTemplate"]["ContainerSpec"]
        return container["CapabilityAdd"], container["CapabilityDrop"]

    spec = after(["net_admin", "SYS_TIME"], ["MKNOD", "SYS_TIME"])
    assert capabilities(spec) == (["CAP_NET_ADMIN", "CAP_SYS_TIME"], ["CAP_MKNOD"])
    spec = after(["MKNOD"], ["SYS_TIME", "KILL"], spec)
    assert capabilities(spec) == (["CAP_NET_ADMIN"], ["CAP_KILL"])
    assert capabilities(after(["CHOWN"], ["ALL"], spec)) == (
        ["CAP_CHOWN", "CAP_NET_ADMIN"],
        ["ALL"],
    )
    assert capabilities(after(["RESET"], ["CHOWN"], spec)) == ([], ["CAP_CHOWN", "CAP_KILL"])
    removed = changed_spec(spec, Changes(removed={"cap-drop": ["CAP_KILL"]}))
    assert capabilities(removed) == (["CAP_NET_ADMIN"], [])


def test_no_healthcheck_also_disables_that_of_the_image() -> None:
    spec = changed_spec(BASE, Changes(settings={"health-cmd": "true", "oom-score-adj": "-5"}))
    spec = changed_spec(spec, Changes(without_healthcheck=True))
    container = spec["TaskTemplate"]["ContainerSpec"]
    assert (container["Healthcheck"], container["OomScoreAdj"]) == ({"Test": ["NONE"]}, -5)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        (Changes(settings={"replicas": "many"}), "--replicas: 'many' is not a whole number"),
        (Changes(settings={"update-delay": "soon"}), "--update-delay: invalid duration 'soon'"),
        (Changes(settings={"update-max-failure-ratio": "2"}), "not from 0 to 1"),
        (Changes(added={"env": ["=x"]}), "--env: '=x' has no name"),
        (Changes(added={"publish": ["mode=host"]}), "has no target=PORT"),
        (Changes(settings={"oom-score-adj": "1001"}), "not from -1000 to 1000"),
        (Changes(settings={"health-cmd": "x"}, without_healthcheck=True), "conflicts with"),
        (Changes(added={"mount": ["target=/x,bind-recursive=so"]}), "bind-recursive is one of"),
        (Changes(added={"mount": ["target=/x,type=tmpfs,tmpfs-mode=8"]}), "octal"),
        (Changes(added={"publish": ["127.0.0.1:80:80"]}), "only a compose file can limit"),
        (Changes(added={"mount": ["type=bind"]}), "has no target=PATH"),
        (Changes(added={"mount": ["target=/x,colour=red"]}), "'colour' is not one of type"),
        (Changes(added={"mount": ["target=/x\ny"]}), "write it in one line"),
        *(
            (Changes(added={"secret": [f"source=a,mode={mode}"]}), "at most four octal digits")
            for mode in ("9", "-1", "", "1_7", "0o17", "77777", "\u0664")
        ),
        (Changes(added={"placement-pref": ["node.labels.z"]}), "spread=node.labels.NAME"),
        (Changes(removed={"env": ["A"]}), "--env-rm A: there is none"),
        (Changes(removed={"label": ["A"]}), "--label-rm A: there is none"),
    ],
)
def test_invalid_values_are_rejected(changes: Changes, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        changed_spec(BASE, changes)
