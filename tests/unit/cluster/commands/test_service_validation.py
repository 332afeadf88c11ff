from typing import Any

import pytest

from cluster.api.payloads.decoding import convert_tree
from cluster.commands.service_validation import validate_service_spec
from cluster.errors import ClusterError, InvalidArgument, Unimplemented
from cluster.model.services.service import ServiceSpec
from cluster.store.state import ClusterState
from stack.engine_api.well_known import EXTENSION_LABEL


def _validate(**members: Any) -> None:
    container = {"Image": "busybox", **members.pop("Container", {})}
    template = {"ContainerSpec": container, **members.pop("Template", {})}
    tree = {"Name": "web", "Mode": {"Global": {}}, "TaskTemplate": template, **members}
    validate_service_spec(ClusterState(), convert_tree(tree, ServiceSpec))


def _error(**members: Any) -> ClusterError:
    with pytest.raises(ClusterError) as caught:
        _validate(**members)
    return caught.value


def _generic(**resource: Any) -> dict[str, Any]:
    return {"Template": {"Resources": {"Reservations": {"GenericResources": [resource]}}}}


def _ports(*ports: dict[str, Any]) -> dict[str, Any]:
    return {"Ports": [{"TargetPort": 80, **port} for port in ports]}


def _port(**members: Any) -> dict[str, Any]:
    return {"Ports": [{"TargetPort": 80, "PublishMode": "host", **members}]}


@pytest.mark.parametrize(
    ("members", "message"),
    [
        ({"Name": "bad name!"}, "name must be valid as a DNS name component"),
        ({"Name": "-a"}, "name must be valid as a DNS name component"),
        ({"Name": "a" * 201}, "name must be 200 characters or fewer"),
        ({"Name": ""}, "Name: it is required"),
        ({"Mode": {"Replicated": {}, "Global": {}}}, "must specify only one service mode"),
        ({"Mode": {"Replicated": {"Replicas": -1}}}, "Mode.Replicated.Replicas: -1 is below 0"),
        (
            {"Mode": {"Replicated": {"Replicas": 100_001}}},
            "Mode.Replicated.Replicas: 100001 is above 100000, the limit for a service",
        ),
        ({"Container": {"Image": ""}}, "image reference must be provided"),
        ({"Container": {"Image": "Bad Image"}}, '"Bad Image" is not a valid repository/tag'),
        ({"Container": {"Env": ["A=1", "=2"]}}, "ContainerSpec.Env[1]: a variable without a name"),
        (
            {"Container": {"Mounts": [{"Type": "bind", "Target": "/a", "Source": "rel"}]}},
            "absolute",
        ),
        ({"Container": {"Mounts": [{"Type": "volume"}]}}, "Mounts[0].Target: it is required"),
        ({"Container": {"Mounts": [{"Type": "x", "Target": "/a"}]}}, "Mounts[0].Type: 'x'"),
        ({"Container": {"Mounts": [{"Target": "/a"}] * 2}}, "duplicate mount point: /a"),
        (
            {"Template": {"Resources": {"Limits": {"MemoryBytes": 1024}}}},
            "Resources.Limits.MemoryBytes: invalid memory value 1024: Must be at least 4MiB",
        ),
        ({"Template": {"Resources": {"Reservations": {"NanoCPUs": -5}}}}, "invalid cpu value"),
        ({"Template": {"Resources": {"Limits": {"Pids": -2}}}}, "Limits.Pids: -2 is below -1"),
        (_generic(DiscreteResourceSpec={"Kind": "gpu", "Value": -1}), "Value: -1 is below 1"),
        (_generic(DiscreteResourceSpec={"Value": 1}), "DiscreteResourceSpec.Kind: it is required"),
        (_generic(NamedResourceSpec={"Kind": "gpu"}), "Kind and Value are required"),
        (_generic(), "GenericResources[0]: give either NamedResourceSpec or Discrete"),
        ({"Template": {"RestartPolicy": {"Delay": -1}}}, "RestartPolicy.Delay: -1 is below 0"),
        ({"Template": {"Placement": {"Constraints": ["a", "noderole"]}}}, "Constraints[0]: "),
        ({"Template": {"Placement": {"Preferences": [{}]}}}, "SpreadDescriptor: it is required"),
        (
            {"Template": {"Placement": {"Preferences": [{}] * 33}}},
            "Placement.Preferences: 33 labels to spread over, at most 32 are allowed",
        ),
        ({"UpdateConfig": {"Delay": -1}}, "UpdateConfig.Delay: -1 is below 0"),
        ({"RollbackConfig": {"MaxFailureRatio": 1.5}}, "1.5 is not between 0 and 1"),
        ({"EndpointSpec": {"Mode": "x"}}, "EndpointSpec.Mode: 'x' is neither vip nor dnsrr"),
        ({"EndpointSpec": _port(TargetPort=0)}, "Ports[0].TargetPort: 0 is not a port number"),
        ({"EndpointSpec": _port(PublishedPort=70000)}, "PublishedPort: 70000 is not a port number"),
        (
            {"EndpointSpec": {"Ports": _port(PublishedPort=80)["Ports"] * 2}},
            "Ports[1].PublishedPort: duplicate published ports provided: 80/tcp",
        ),
        (
            {"EndpointSpec": {"Mode": "dnsrr", **_port(PublishMode="ingress")}},
            "port published with ingress mode can't be used with dnsrr mode",
        ),
    ],
)
def test_an_invalid_member_is_named(members: dict[str, Any], message: str) -> None:
    error = _error(**members)
    assert isinstance(error, InvalidArgument)
    assert message in str(error)


@pytest.mark.parametrize(
    ("members", "message"),
    [
        (
            {"EndpointSpec": _port(PublishMode="ingress", Protocol="sctp")},
            "Ports[0].Protocol: sctp ports cannot be published in mode ingress",
        ),
        (
            {"EndpointSpec": _ports({"PublishMode": "host"}, {"PublishedPort": 81})},
            "Ports[0].PublishedPort: a port in mode host needs a published port if another is in mode ingress",
        ),
        ({"Container": {"Mounts": [{"Type": "cluster", "Target": "/a"}]}}, "cluster volumes"),
    ],
)
def test_an_unsupported_setting_is_rejected(members: dict[str, Any], message: str) -> None:
    error = _error(**members)
    assert isinstance(error, Unimplemented)
    assert message in str(error)


@pytest.mark.parametrize(
    "image",
    [
        "a",
        "busybox:1.36",
        "localhost:5000/a/b_c/d__e:v1.2-x",
        "Registry.example.com/team/app@sha256:" + "0" * 64,
        "10.0.0.1:5000/app:latest@sha256:" + "f" * 64,
        "customer-portal-frontend-server:latest",
        "0" * 64,
    ],
)
def test_valid_image_references(image: str) -> None:
    _validate(Name="a_b-c", EndpointSpec=_port(), Container={"Image": image})


def test_an_unlimited_number_of_processes_is_valid() -> None:
    """As Docker's clients say it, and compose files with `pids_limit: -1`."""
    _validate(Template={"Resources": {"Limits": {"Pids": -1}}})


@pytest.mark.parametrize("image", ["a/UPPER", "a:", "a:b:c", "/a", "a//b", "a@sha256:12", "a b"])
def test_invalid_image_references(image: str) -> None:
    assert "is not a valid repository/tag" in str(_error(Container={"Image": image}))


@pytest.mark.parametrize("network", ["host", "none", "bridge"])
def test_ingress_ports_need_networks_of_the_cluster(network: str) -> None:
    template = {"Networks": [{"Target": network}]}
    port = {"PublishMode": "host", "PublishedPort": 8080}
    _validate(Template=template, EndpointSpec=_ports(port))
    error = _error(Template=template, EndpointSpec=_ports(port, {"PublishedPort": 81}))
    assert isinstance(error, InvalidArgument)
    assert f"Networks[0]: {network}: port 80 is published" in str(error)


IN_ORDER: list[tuple[dict[str, Any], str]] = [
    ({"Name": "-"}, "Name: "),
    ({"Mode": {"Replicated": {"Replicas": 100_001}}}, "Mode.Replicated.Replicas: "),
    ({"Container": {"Image": "A"}}, "TaskTemplate.ContainerSpec.Image: "),
    ({"Container": {"StopGracePeriod": -1}}, "TaskTemplate.ContainerSpec.StopGracePeriod: "),
    ({"Container": {"Hostname": "{{.A}}"}}, "TaskTemplate.ContainerSpec.Hostname: "),
    ({"Container": {"Env": ["="]}}, "TaskTemplate.ContainerSpec.Env[0]: "),
    ({"Container": {"Mounts": [{"Target": "a"}]}}, "TaskTemplate.ContainerSpec.Mounts[0].Target: "),
    ({"Container": {"Hosts": ["a"]}}, "TaskTemplate.ContainerSpec.Hosts[0]: "),
    ({"Container": {"StopSignal": "a"}}, "TaskTemplate.ContainerSpec.StopSignal: "),
    ({"Container": {"Healthcheck": {"Retries": -1}}}, "TaskTemplate.ContainerSpec.Healthcheck."),
    ({"Container": {"Privileges": {"Seccomp": {"Mode": "a"}}}}, "TaskTemplate.ContainerSpec.Priv"),
    ({"Template": {"Resources": {"Limits": {"Pids": -2}}}}, "TaskTemplate.Resources.Limits.Pids: "),
    ({"Template": {"RestartPolicy": {"Delay": -1}}}, "TaskTemplate.RestartPolicy.Delay: "),
    (
        {"Template": {"Placement": {"Constraints": ["a"]}}},
        "TaskTemplate.Placement.Constraints[0]: ",
    ),
    ({"UpdateConfig": {"Delay": -1}}, "UpdateConfig.Delay: "),
    ({"RollbackConfig": {"Delay": -1}}, "RollbackConfig.Delay: "),
    ({"EndpointSpec": {"Mode": "a"}}, "EndpointSpec.Mode: "),
    ({"Labels": {EXTENSION_LABEL: '{"depends_on": {"web": {}}}'}}, "Labels["),
    ({"Container": {"Secrets": [{"SecretName": "a"}]}}, "TaskTemplate.ContainerSpec.Secrets[0]."),
    ({"Template": {"Networks": [{"Target": "missing"}]}}, "network missing not found: "),
]


@pytest.mark.parametrize("start", range(len(IN_ORDER)), ids=lambda start: IN_ORDER[start][1])
def test_problems_are_reported_in_a_fixed_order(start: int) -> None:
    wrong: dict[str, Any] = {}
    for members, _ in IN_ORDER[start:]:
        for name, value in members.items():
            is_part = name in {"Container", "Template"}
            wrong[name] = {**wrong.get(name, {}), **value} if is_part else value
    assert str(_error(**wrong)).startswith(IN_ORDER[start][1])


@pytest.mark.parametrize(
    ("members", "message"),
    [
        ({"Hosts": ["10.0.0.5 a", "b:10.0.0.5"]}, "Hosts[1]: 'b:10.0.0.5' is not an IP address"),
        ({"Hosts": ["10.0.0.5"]}, "Hosts[0]: '10.0.0.5' is not an IP address"),
        ({"Hosts": ["10.0.0.500 a"]}, "Hosts[0]: '10.0.0.500 a' is not an IP address"),
        ({"Hosts": [""]}, "Hosts[0]: '' is not an IP address"),
        ({"Mounts": [{"Target": "rel"}]}, "Mounts[0].Target: invalid mount target, must be an abs"),
        ({"Mounts": [{"Target": "/"}]}, "Mounts[0].Target: '/' is the container's root"),
        ({"Mounts": [{"Target": "/a", "Source": "{{.Bad}}"}]}, "Mounts[0].Source: {{.Bad}} is unk"),
        ({"Mounts": [{"Target": "/{{.Bad}}"}]}, "Mounts[0].Target: {{.Bad}} is unknown"),
        (
            {"Mounts": [{"Target": "/a", "VolumeOptions": {"Labels": {"x": "{{.Bad}}"}}}]},
            "Mounts[0].VolumeOptions.Labels.x: {{.Bad}} is unknown",
        ),
        (
            {
                "Mounts": [
                    {
                        "Target": "/a",
                        "VolumeOptions": {"DriverConfig": {"Options": {"device": "{{.Bad}}"}}},
                    }
                ]
            },
            "Mounts[0].VolumeOptions.DriverConfig.Options.device: {{.Bad}} is unknown",
        ),
        ({"StopSignal": "SIGFOO"}, "StopSignal: invalid signal: 'SIGFOO'; give a name, such as"),
        ({"StopSignal": "0"}, "StopSignal: invalid signal: '0'"),
        ({"StopSignal": "9" * 5000}, "StopSignal: invalid signal: '999"),
        (
            {"Privileges": {"Seccomp": {"Mode": "x"}}},
            "Privileges.Seccomp.Mode: 'x' is not one of def",
        ),
        (
            {"Privileges": {"Seccomp": {"Mode": "custom", "Profile": "é"}}},
            "Privileges.Seccomp.Profile: is not base64-encoded JSON",
        ),
        ({"StopSignal": "RTMIN+16"}, "StopSignal: invalid signal: 'RTMIN+16'"),
        ({"Healthcheck": {"Interval": 999_999}}, "Healthcheck.Interval: 999999 ns: cannot be less"),
        ({"Healthcheck": {"Timeout": -1}}, "Healthcheck.Timeout: -1 ns: cannot be less than 1ms"),
        ({"Healthcheck": {"StartPeriod": 1}}, "Healthcheck.StartPeriod: 1 ns"),
        ({"Healthcheck": {"Retries": -1}}, "Healthcheck.Retries: -1 is below 0"),
        ({"Hostname": "{{.Bad}}"}, "Hostname: {{.Bad}} is unknown; there are .Service.ID"),
        ({"Hostname": "{{.Task.Slot"}, "Hostname: a template is opened by {{ and never closed"),
        ({"Env": ["A=1", "=2"]}, "Env[1]: a variable without a name"),
        ({"Env": ["A=1", "B=x{{.Bad}}"]}, "Env[1]: {{.Bad}} is unknown"),
    ],
)
def test_a_container_that_no_engine_can_run_is_rejected(
    members: dict[str, Any], message: str
) -> None:
    with pytest.raises(InvalidArgument) as caught:
        _validate(Container=members)
    assert f"TaskTemplate.ContainerSpec.{message}" in str(caught.value)


@pytest.mark.parametrize("entry", ["s3cret\nA=1", "A={{ s3cret! }}", "A=s3cret {{.Bad}}"])
def test_an_error_never_shows_the_value_of_a_variable(entry: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        _validate(Container={"Env": [entry]})
    assert "s3cret" not in str(caught.value)


@pytest.mark.parametrize(
    "members",
    [
        {"Hosts": ["10.0.0.5 a b", "::1 c", "[::1] d", "host-gateway e", "10.0.0.6\tf"]},
        {"Mounts": [{"Target": "/a/{{.Task.Slot}}"}, {"Target": "{{.Service.Labels.dir}}"}]},
        {"Healthcheck": {"Interval": 0, "Timeout": 1_000_000, "Retries": 3}},
        {"Hostname": '{{.Node.Hostname}}-{{index .Service.Labels "x"}}'},
        {"Env": ["A", "B=", "C=a\nb", "D={{ .Task.Name }}"]},
        *({"StopSignal": s} for s in ("SIGTERM", "term", "9", "64", "RTMIN", "SIGRTMIN+3", "")),
    ],
)
def test_valid_container_settings(members: dict[str, Any]) -> None:
    _validate(Container=members)
