"""Several files of one project are merged."""

import pytest

from stack.compose.loader import load
from stack.compose.source import Source, SourceFile
from stack.compose.types import Healthcheck, Port
from stack.errors import ComposeError
from stack.translate.stack_spec import stack_spec
from tests.unit.stack.project import load_texts


def merged(first: str, second: str):
    (service,) = load_texts(
        f"services: {{web: {{image: i, {first}}}}}", f"services: {{web: {{{second}}}}}"
    ).compose.services
    return service


def test_later_scalars_replace_earlier_ones_unless_empty() -> None:
    assert merged("user: a, read_only: true", "user: b, read_only: false").user == "b"
    assert merged("user: a, read_only: true", "read_only: false").read_only is False
    assert merged("user: a", "user: ").user == "a"


def test_later_commands_replace_earlier_ones() -> None:
    assert merged("command: [a, b]", "command: c").command == ("c",)
    test = merged("healthcheck: {test: [CMD, a]}", "healthcheck: {test: b}").healthcheck
    assert test is not None
    assert test.test == ("CMD-SHELL", "b")


def test_variables_and_labels_are_merged_by_name() -> None:
    assert merged("environment: [A=1, B=1]", "environment: {B: 2, C: 3}").environment == {
        "A": "1",
        "B": "2",
        "C": "3",
    }
    assert merged("environment: {A: 1}", "environment: [A]").environment == {}
    assert merged("labels: {a: 1}", "labels: [a=2]").labels == {"a": "2"}


def test_ports_with_equal_address_and_target_are_merged() -> None:
    first = "ports: [{target: 80, published: 8080, mode: ingress}]"
    second = "ports: [{target: 80, published: 8080, mode: host}, {target: 81, published: 8080, mode: host}]"
    assert merged(first, second).ports == (
        Port(target=80, published=8080, mode="host"),
        Port(target=81, published=8080, mode="host"),
    )


def test_a_later_mount_replaces_one_with_the_same_target() -> None:
    mounts = merged("volumes: [/a:/x, /b:/y]", "volumes: [/c:/x]").mounts
    assert [(one.source, one.target) for one in mounts] == [("/c", "/x"), ("/b", "/y")]


def test_networks_are_merged_and_aliases_are_unique() -> None:
    networks = merged("networks: [default]", "networks: {default: {aliases: [a, b, a]}}").networks
    assert [(one.name, one.aliases) for one in networks] == [("default", ("a", "b"))]


def test_constraints_are_appended() -> None:
    placement = merged(
        "deploy: {placement: {constraints: [node.role==worker]}}",
        "deploy: {placement: {constraints: [node.id!=x]}}",
    ).deploy.placement
    assert placement.constraints == ("node.role==worker", "node.id!=x")


def test_reset_removes_a_key_and_override_replaces_it() -> None:
    service = merged(
        "user: a, environment: {A: 1}, command: [x]",
        "user: !reset null, environment: !override {B: 2}, command: !reset []",
    )
    assert (service.user, service.environment, service.command) == ("", {"B": "2"}, ())


def test_documents_of_one_file_are_merged() -> None:
    compose = load_texts("services: {a: {image: i}}\n---\nservices: {a: {user: u}}").compose
    assert compose.services[0].user == "u"


def test_a_list_cannot_be_merged_into_a_mapping() -> None:
    with pytest.raises(ComposeError) as caught:
        merged("deploy: {replicas: 1}", "deploy: [1]")
    assert str(caught.value) == ("b.yml:1: services.web.deploy: must be a mapping, not a list")


def test_a_later_file_disables_a_health_check_without_a_warning() -> None:
    loaded = load_texts(
        "services: {web: {image: i, healthcheck: {test: a, disable: false}}}",
        "services: {web: {healthcheck: {disable: true}}}",
    )
    assert loaded.compose.services[0].healthcheck == Healthcheck(test=("NONE",))
    assert not loaded.notices


def test_a_later_test_of_a_disabled_health_check_is_a_warning() -> None:
    loaded = load_texts(
        "services: {web: {image: i, healthcheck: {disable: true}}}",
        "services: {web: {healthcheck: {test: a}}}",
    )
    assert loaded.compose.services[0].healthcheck == Healthcheck(test=("NONE",))
    (notice,) = loaded.notices
    assert str(notice) == (
        "b.yml:1: services.web.healthcheck.test: not applied, as a.yml:1 disables the check: "
        "add disable: false"
    )


@pytest.mark.parametrize("kind", ["secrets", "configs"])
@pytest.mark.parametrize("origin", ["file: missing.txt", "environment: UNSET"])
def test_a_later_file_makes_an_object_external(kind: str, origin: str) -> None:
    loaded = load_texts(
        f"services: {{web: {{image: i, {kind}: [a]}}}}\n{kind}: {{a: {{{origin}}}}}",
        f"{kind}: {{a: {{external: true}}}}",
    )
    spec = stack_spec(loaded.compose)
    assert (getattr(spec, kind), getattr(spec, f"external_{kind}")) == ((), ("a",))


def test_a_later_subnet_replaces_that_of_its_ip_version() -> None:
    network = load_texts(
        """
        services: {web: {image: i}}
        networks: {default: {ipam: {config: [{subnet: 10.1.0.0/24}, {subnet: "fd00::/64"}]}}}
        """,
        "networks: {default: {ipam: {config: [{subnet: 10.2.0.0/24}]}}}",
    ).compose.networks["default"]
    assert [one.subnet for one in network.ipam.config] == ["fd00::/64", "10.2.0.0/24"]


@pytest.mark.parametrize(
    ("first", "second", "counts"),
    [
        ("all", "all", [-1]),
        ("all", "[{count: 1}]", [1]),
        ("[{count: 1}]", "all", [-1]),
        ("[{count: all}]", "[{}]", [-1]),
        ("[{count: 1}]", "[{count: 1}, {count: 2}]", [1, 2]),
    ],
)
def test_requests_for_gpus_are_not_repeated(first: str, second: str, counts: list[int]) -> None:
    text = f"services: {{a: {{image: i, gpus: {first}}}, b: {{extends: a, gpus: {second}}}}}"
    extending = load_texts(text).compose.services[1]
    for service in (extending, merged(f"gpus: {first}", f"gpus: {second}")):
        assert [one.count for one in service.container.device_requests] == counts


def including(text: str, files: dict[str, str]) -> Source:
    contents = {f"/srv/shop/{name}": content.encode() for name, content in files.items()}
    return Source((SourceFile("a.yml", text.encode()),), "/srv/shop", {}, "/home/u", contents.get)


def test_a_file_removes_what_it_includes() -> None:
    source = including(
        "include: [b.yml]\nservices: {a: {environment: {A: !reset null}}, b: !reset null}",
        {"b.yml": "services: {a: {image: i, environment: [A=1, B=1]}, b: {image: i}}"},
    )
    (service,) = load(source).compose.services
    assert service.environment == {"B": "1"}


def test_the_last_of_three_values_wins() -> None:
    source = including(
        "include: [b.yml, c.yml]\nservices: {a: {labels: [a=1]}}",
        {
            "b.yml": "services: {a: {image: i, labels: [a=2]}}",
            "c.yml": "services: {a: {image: i, labels: [a=1]}}",
        },
    )
    assert load(source).compose.services[0].labels == {"a": "1"}


WITH_SECRET = "services: {NAME: {image: i, secrets: [NAME]}}\nsecrets: {NAME: {environment: KEY}}"


def test_a_secret_of_an_include_comes_from_its_own_variables() -> None:
    files = {"b/c.yml": WITH_SECRET.replace("NAME", "b"), "b/.env": "KEY=first"}
    assert load(including("include: [b/c.yml]", files)).compose.secrets["b"].content == b"first"
    files |= {"d/c.yml": WITH_SECRET.replace("NAME", "d"), "d/.env": "KEY=second"}
    with pytest.raises(ComposeError) as caught:
        load(including("include: [b/c.yml, d/c.yml]", files))
    assert str(caught.value) == (
        "/srv/shop/d/c.yml:2: secrets.d.environment: "
        "variable KEY has another value in another include: rename it"
    )


@pytest.mark.parametrize(
    ("own", "included", "message"),
    [
        (
            "a: {user: u}",
            "a: {image: i, external_links: [x]}",
            r"b\.yml:1: services\.a\.external_l",
        ),
        ("a: {use_api_socket: true}", "a: {image: i}", r"a\.yml:2: services\.a\.use_api_socket"),
        ("b: {extends: a}, a: {extends: b}", "a: {image: i}", "extends cycle"),
    ],
)
def test_what_is_merged_over_an_include_is_checked(own: str, included: str, message: str) -> None:
    source = including(
        f"include: [b.yml]\nservices: {{{own}}}", {"b.yml": f"services: {{{included}}}"}
    )
    with pytest.raises(ComposeError, match=message):
        load(source)


def test_a_step_with_an_image_of_its_own_has_the_user_of_that() -> None:
    steps = "[{command: a}, {image: other}, {image: other, user: admin}]"
    (service,) = load_texts(
        f"services: {{web: {{image: i, user: app, pre_start: {steps}}}}}"
    ).compose.services
    assert [step.container.user for step in service.pre_start] == ["app", "", "admin"]


@pytest.mark.parametrize(
    ("network", "place"),
    [
        ("enable_ipv4: false", "enable_ipv4"),
        ("ipam: {config: [{subnet: 'fd00::/64'}]}", "ipam.config[0].subnet"),
        ("ipam: {config: [{subnet: 'fd00::/64'}, {subnet: 10.1.0.0/24}]}", ""),
        ("enable_ipv4: true", ""),
        ("enable_ipv4: false, enable_ipv6: true, ipam: {config: [{subnet: 'fd00::/64'}]}", ""),
        ("enable_ipv4: false, external: true", ""),
    ],
)
def test_a_network_without_ipv4_is_a_warning_at_its_line(network: str, place: str) -> None:
    loaded = load_texts(f"services: {{web: {{image: i}}}}\nnetworks:\n  default: {{{network}}}")
    said = [str(notice).partition(": not applied")[0] for notice in loaded.notices]
    assert said == ([f"a.yml:3: networks.default.{place}"] if place else [])


def test_a_repeated_port_keeps_its_allowed_sources() -> None:
    first = "ports: [{target: 80, published: 8080, x-allow: 'cluster, 10.0.0.0/8'}]"
    assert merged(first, "ports: ['8080:80']").ports[0].allow == ("cluster", "10.0.0.0/8")
    assert merged(first, first.replace("cluster, ", "")).ports[0].allow == ("10.0.0.0/8",)
    assert merged(first, "ports: !override ['8080:80']").ports[0].allow == ()


@pytest.mark.parametrize(
    "slip",
    ["x-allow: []", "x-allow: ", "x-allow: ''", "x-allow: [a, '']", "x-allow: {a: b}", "x-alow: a"],
)
def test_a_slip_in_allowed_sources_does_not_open_the_port(slip: str) -> None:
    with pytest.raises(ComposeError, match="x-al"):
        merged(f"ports: [{{target: 80, published: 8080, {slip}}}]", "user: a")
