"""The steps from the observed state to the desired one."""

from copy import deepcopy

import msgspec
import pytest

from stack.deploy.planning.file_versions import digest_of, with_versions
from stack.deploy.planning.plan import ObservedStack, Step, comparable, in_order, make_plan
from stack.translate.json_members import plain
from stack.translate.stack_spec import StackSpec, stack_spec
from tests.unit.stack.project import load_texts

FILE = """
services:
  web:
    image: busybox
    restart: always
    deploy: {update_config: {parallelism: 2}, rollback_config: {delay: 1s}}
    ports: [{target: 80, published: 8080, mode: host}]
"""


def wanted(text: str = FILE) -> StackSpec:
    return stack_spec(load_texts(text, stack="st").compose)


def read_back(spec: dict) -> dict:
    """The spec as Docker's managers give it back."""
    spec = deepcopy(spec)
    template = spec["TaskTemplate"]
    template["ContainerSpec"]["Isolation"] = "default"
    del template["ContainerSpec"]["Privileges"]
    template["Runtime"] = "container"
    template["RestartPolicy"]["MaxAttempts"] = 0
    template["Networks"] = [{"Target": "n1", "Aliases": ["web"]}]
    spec["Mode"]["Replicated"]["Replicas"] = 1
    for name in ("UpdateConfig", "RollbackConfig"):
        spec[name] |= {"FailureAction": "pause", "Order": "stop-first"}
    return spec


def observed(spec: dict) -> ObservedStack:
    service = {"ID": "s1", "Version": {"Index": 7}, "Spec": spec}
    return ObservedStack({spec["Name"]: service}, {"st_default": "n1"})


def summary(steps: list[Step]) -> list[str]:
    return [f"{step.action} {step.kind} {step.name} {step.object_id}".strip() for step in steps]


def test_networks_are_created_before_services() -> None:
    stack = wanted()
    assert make_plan(stack, ObservedStack({}, {}), prune=True) == [
        Step("create", "network", "st_default", stack.networks[0]),
        Step("create", "service", "st_web", stack.services[0]),
    ]


def test_an_unchanged_stack_needs_no_step() -> None:
    stack = wanted()
    plan = make_plan(stack, observed(read_back(stack.services[0])), prune=True)
    assert summary(plan) == ["keep service st_web s1"]


@pytest.mark.parametrize(
    "change",
    [
        "replicas: 0",
        "labels: {a: b}",
        "endpoint_mode: dnsrr",
        "restart_policy: {delay: 0s}",
        "placement: {constraints: [node.role==manager]}",
        "resources: {limits: {pids: 1}}",
        "mode: global",
    ],
)
def test_every_change_is_found(change: str) -> None:
    before = wanted("services: {web: {image: busybox, restart: always}}")
    after = wanted(f"services: {{web: {{image: busybox, restart: always, deploy: {{{change}}}}}}}")
    spec = read_back_simple(before.services[0])
    (step,) = make_plan(after, observed(spec), prune=False)
    assert (step.action, step.object_id, step.current["Version"]["Index"]) == ("update", "s1", 7)


def read_back_simple(spec: dict) -> dict:
    spec = deepcopy(spec)
    spec["TaskTemplate"]["Networks"] = [{"Target": "n1", "Aliases": ["web"]}]
    spec["Mode"] = {"Replicated": {"Replicas": 1}}
    return spec


def test_forced_updates_and_pinned_images_are_kept() -> None:
    stack = wanted()
    spec = read_back(stack.services[0])
    spec["TaskTemplate"]["ForceUpdate"] = 3
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = "busybox:latest@sha256:" + "a" * 64
    spec["TaskTemplate"]["Placement"] = {"Platforms": [{"Architecture": "amd64", "OS": "linux"}]}
    assert summary(make_plan(stack, observed(spec), prune=False)) == ["keep service st_web s1"]
    spec["Labels"]["other"] = "x"
    (step,) = make_plan(stack, observed(spec), prune=False)
    assert step.action == "update"
    assert step.request["TaskTemplate"]["ForceUpdate"] == 3
    assert step.request["TaskTemplate"]["ContainerSpec"]["Image"].startswith(
        "busybox:latest@sha256:"
    )


@pytest.mark.parametrize("digest", ["", "@sha256:" + "a" * 64])
def test_a_normalized_image_name_restarts_nothing(digest: str) -> None:
    image = "docker.io/library/redis:8"
    stack = wanted(FILE.replace("busybox", image))
    assert stack.services[0]["TaskTemplate"]["ContainerSpec"]["Image"] == "redis:8"
    running = read_back(stack.services[0])
    running["TaskTemplate"]["ContainerSpec"]["Image"] = image + digest
    assert summary(make_plan(stack, observed(running), prune=False)) == ["keep service st_web s1"]
    (updated,) = make_plan(
        wanted(FILE.replace("busybox", image).replace("8080", "8081")),
        observed(running),
        prune=False,
    )
    assert updated.action == "update"
    assert updated.request["TaskTemplate"]["ContainerSpec"]["Image"] == image + digest
    (other,) = make_plan(wanted(FILE.replace("busybox", "redis:7")), observed(running), prune=False)
    assert other.action == "update"
    assert other.request["TaskTemplate"]["ContainerSpec"]["Image"] == "redis:7"


def test_a_credential_spec_refers_to_its_config_by_id() -> None:
    text = """
    services: {web: {image: i, credential_spec: {config: cs}}}
    configs: {cs: {content: x}}
    """
    stack = with_versions(wanted(text), {}, {})
    config = {"ID": "c1", "Version": {"Index": 1}, "Spec": stack.configs[0]}
    found = ObservedStack({}, {"st_default": "n1"}, configs={"st_cs": config})
    sent = plain(stack.services[0])
    container = sent["TaskTemplate"]["ContainerSpec"]
    container["Privileges"] = {"CredentialSpec": {"Config": "c1"}}
    container["Configs"] = [{"ConfigName": "st_cs", "ConfigID": "c1", "Runtime": {}}]
    assert comparable(sent, found.names) == comparable(stack.services[0], {})


def test_the_platform_of_the_file_overrides_that_of_the_pinned_image() -> None:
    (spec,) = wanted().services
    spec["TaskTemplate"]["Placement"] = {"Platforms": [{"Architecture": "arm64", "OS": "linux"}]}
    running = read_back(spec)
    running["TaskTemplate"]["ContainerSpec"]["Image"] = "busybox:latest@sha256:" + "a" * 64
    running["TaskTemplate"]["Placement"] = {"Platforms": [{"Architecture": "amd64"}]}
    stack = StackSpec("st", wanted().networks, (), (spec,))
    (step,) = make_plan(stack, observed(running), prune=False)
    assert step.action == "update"
    assert step.request["TaskTemplate"]["Placement"] == spec["TaskTemplate"]["Placement"]


def test_the_order_of_aliases_does_not_matter() -> None:
    (spec,) = wanted().services
    spec["TaskTemplate"]["Networks"][0]["Aliases"] = ["www", "api", "web"]
    running = read_back(spec)
    running["TaskTemplate"]["Networks"][0]["Aliases"] = ["api", "www", "web"]
    stack = StackSpec("st", wanted().networks, (), (spec,))
    assert summary(make_plan(stack, observed(running), prune=False)) == ["keep service st_web s1"]


def test_surplus_services_are_removed_only_with_prune() -> None:
    stack = wanted()
    seen = observed(read_back(stack.services[0]))
    old = {"ID": "s2", "Version": {"Index": 1}, "Spec": {"Name": "st_old"}}
    seen = ObservedStack({**seen.services, "st_old": old}, seen.network_ids)
    assert summary(make_plan(stack, seen, prune=False)) == ["keep service st_web s1"]
    assert summary(make_plan(stack, seen, prune=True))[1:] == ["remove service st_old s2"]


def test_init_false_differs_from_a_missing_init() -> None:
    said = {"TaskTemplate": {"ContainerSpec": {"Init": False}}}
    unsaid = {"TaskTemplate": {"ContainerSpec": {}}}
    assert comparable(said, {}) != comparable(unsaid, {})


FILES = """
services:
  web: {image: busybox, secrets: [pass], configs: [conf]}
secrets: {pass: {environment: PASS, labels: {a: b}}}
configs: {conf: {content: text}}
"""


def with_files(**changes) -> tuple[StackSpec, ObservedStack]:
    """The stack, and a cluster that has its files but for the changes to them."""
    stack = stack_spec(load_texts(FILES, stack="st", environment={"PASS": "x"}).compose)
    versioned = with_versions(stack, {}, {})
    (secret,), (config,) = versioned.secrets, versioned.configs
    shown = {name: value for name, value in secret.items() if name != "Data"}
    return stack, ObservedStack(
        {},
        {"st_default": "n1"},
        secrets={"st_pass": {"ID": "s1", "Version": {"Index": 1}, "Spec": shown}},
        configs={"st_conf": {"ID": "c1", "Version": {"Index": 1}, "Spec": {**config, **changes}}},
    )


def test_secrets_and_configs_are_created_between_networks_and_services() -> None:
    stack, _ = with_files()
    assert summary(make_plan(stack, ObservedStack({}, {}), prune=False)) == [
        "create network st_default",
        "create secret st_pass",
        "create config st_conf",
        "create service st_web",
    ]


def test_existing_secrets_and_configs_are_not_sent_again() -> None:
    stack, seen = with_files()
    (created,) = make_plan(stack, seen, prune=False)
    assert (created.action, created.kind) == ("create", "service")


def test_a_config_without_our_label_is_compared_by_its_data() -> None:
    stack, seen = with_files(Labels={"a": "b"})
    step, _ = make_plan(stack, seen, prune=False)
    assert summary([step]) == ["update config st_conf c1"]


def test_changed_content_becomes_a_new_version_that_services_refer_to() -> None:
    stack, seen = with_files(Data="b3RoZXI=", Labels={})
    created, service = make_plan(stack, seen, prune=True)
    assert (created.action, created.kind) == ("create", "config")
    name = created.request["Name"]
    assert name.startswith("st_conf-")
    assert created.request["Labels"]["com.stackyard.version-of"] == "st_conf"
    assert service.action == "create"
    (reference,) = service.request["TaskTemplate"]["ContainerSpec"]["Configs"]
    assert reference["ConfigName"] == name
    assert reference["File"]["Name"] == "conf"


def test_names_of_versions_are_not_too_long() -> None:
    key = "a" * 60
    text = FILES.replace("conf:", f"{key}:").replace("[conf]", f"[{key}]")
    stack = stack_spec(load_texts(text, stack="st", environment={"PASS": "x"}).compose)
    there = {"ID": "c", "Version": {"Index": 1}, "Spec": {"Name": f"st_{key}", "Data": "eA=="}}
    versioned = with_versions(stack, {}, {f"st_{key}": there})
    assert len(versioned.configs[0]["Name"]) == 64


def test_digests_depend_on_name_and_content_and_show_neither() -> None:
    stack, _ = with_files()
    (secret,) = stack.secrets
    digests = {
        digest_of(secret),
        digest_of({**secret, "Name": "x"}),
        digest_of({**secret, "Data": "b3RoZXI="}),
    }
    assert len(digests) == 3
    assert digest_of({"Name": "x", "Driver": {"Name": "vault"}}) == ""


def test_references_with_and_without_ids_are_equal() -> None:
    stack, _ = with_files()
    (spec,) = stack.services
    stored = deepcopy(spec)
    stored["TaskTemplate"]["ContainerSpec"]["Secrets"][0]["SecretID"] = "s1"
    stored["TaskTemplate"]["ContainerSpec"]["Configs"][0]["ConfigID"] = "c1"
    assert comparable(stored, {}) == comparable(spec, {})
    stored["TaskTemplate"]["ContainerSpec"]["Secrets"][0]["File"]["Mode"] = 0o400
    assert comparable(stored, {}) != comparable(spec, {})


def test_a_service_with_an_older_version_gets_that_of_the_file() -> None:
    """It names that version as it was called when the service last had it."""
    stack, seen = with_files()
    (spec,) = deepcopy(with_versions(stack, seen.secrets, seen.configs).services)
    container = spec["TaskTemplate"]["ContainerSpec"]
    container["Secrets"][0]["SecretID"] = "s1"
    container["Configs"][0]["ConfigID"] = "c0"
    older = {"ID": "c0", "Version": {"Index": 1}, "Spec": {"Name": "st_conf-0123456789"}}
    there = {"st_web": {"ID": "w", "Version": {"Index": 7}, "Spec": spec}}
    configs = {**seen.configs, "st_conf-0123456789": older}
    (step,) = make_plan(
        stack, msgspec.structs.replace(seen, services=there, configs=configs), prune=False
    )
    assert step.action == "update"


@pytest.mark.parametrize("deploy", ["mode: replicated-job", "mode: replicated-job, replicas: 0", "mode: global-job"])  # fmt: skip
def test_an_unchanged_job_is_kept_and_a_changed_one_is_updated(deploy: str) -> None:
    stack = wanted(f"services: {{web: {{image: busybox, deploy: {{{deploy}}}}}}}")
    spec = deepcopy(stack.services[0])
    spec["TaskTemplate"]["Networks"] = [{"Target": "n1", "Aliases": ["web"]}]
    if spec["Mode"] == {"ReplicatedJob": {}}:
        spec["Mode"] = {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}
    assert summary(make_plan(stack, observed(spec), prune=False)) == ["keep service st_web s1"]
    other = wanted("services: {web: {image: busybox, deploy: {mode: replicated-job, replicas: 7}}}")
    (step,) = make_plan(other, observed(spec), prune=False)
    assert step.action == "update"


def test_services_are_created_after_their_dependencies() -> None:
    stack = wanted(
        """
        services:
          web: {image: i, depends_on: [api, cache]}
          api: {image: i, depends_on: {db: {condition: service_healthy}}}
          cache: {image: i}
          db: {image: i}
        """
    )
    names = [spec["Name"] for spec in in_order(stack.services)]
    assert names == ["st_db", "st_api", "st_cache", "st_web"]


def test_a_service_that_is_not_restarted_any_more_is_forced_to_run_again() -> None:
    stack = wanted()
    seen = observed(read_back(stack.services[0]))
    seen = msgspec.structs.replace(seen, given_up=frozenset(("s1",)))
    (step,) = make_plan(stack, seen, prune=False)
    assert step.action == "update"
    assert step.request["TaskTemplate"]["ForceUpdate"] == 1


def test_a_changed_service_is_not_forced() -> None:
    stack = wanted()
    before = read_back(stack.services[0])
    before["TaskTemplate"]["ContainerSpec"]["Image"] = "nowhere/missing:1"
    seen = msgspec.structs.replace(observed(before), given_up=frozenset(("s1",)))
    (step,) = make_plan(stack, seen, prune=False)
    assert step.action == "update"
    assert step.request["TaskTemplate"]["ForceUpdate"] == 0


def test_the_order_of_references_does_not_matter() -> None:
    def spec(*names: str, turned: bool) -> dict:
        files = {"Name": "f", "UID": "0"}
        references = [
            {"File": files, "SecretName": name} if turned else {"SecretName": name, "File": files}
            for name in names
        ]
        return {"Name": "st_web", "TaskTemplate": {"ContainerSpec": {"Secrets": references}}}

    assert comparable(spec("a", "b", turned=True), {}) == comparable(
        spec("b", "a", turned=False), {}
    )
    mixed = spec("a", turned=True)
    mixed["TaskTemplate"]["ContainerSpec"]["Secrets"] += spec("b", turned=False)["TaskTemplate"][
        "ContainerSpec"
    ]["Secrets"]
    assert comparable(mixed, {}) == comparable(spec("a", "b", turned=True), {})
