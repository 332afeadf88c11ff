"""Which objects a deploy token sees, and which changes it may make."""

import tracemalloc
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.commands.access.name_owners import OtherStacks
from cluster.commands.access.token_scope import check_changes, visible, without_others
from cluster.commands.deployments.leases import release_lease, take_lease
from cluster.commands.deployments.rollbacks import roll_back_stack
from cluster.commands.deployments.stacks import Deployment, WantedService, deploy_stack
from cluster.commands.networks import create_network
from cluster.commands.secrets_configs import create_file, remove_file, update_file
from cluster.commands.service_actions import restart_task
from cluster.commands.services import (
    Credentials,
    create_service,
    remove_service,
    roll_back_service,
    update_service,
)
from cluster.errors import PermissionDenied
from cluster.model.ids import NetworkId, NodeId, SecretId
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.networks.network import NetworkSpec
from cluster.model.services.container import FileTarget, Mount, SecretReference
from cluster.model.services.secrets_configs import SecretSpec
from cluster.model.services.service import (
    NetworkAttachmentConfig,
    ReplicatedMode,
    Service,
    ServiceMode,
    ServiceSpec,
    UpdateStatus,
)
from cluster.model.token import DeployToken
from cluster.model.volumes.volume import NodeVolume, PathHome
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.commands.access.scoped_token import TOKEN, labels, service
from tools.support.builders import counting_ids, make_node, make_state, make_task, seconds
from tools.support.identities import cluster_object


class Cluster:
    """A cluster with the stacks shop and other; what `as_token` does is judged."""

    def __init__(self) -> None:
        self.state = ClusterState()
        self.new_id = counting_ids("x")
        self(lambda tx: tx.create(make_node("n1")))
        self(lambda tx: tx.create(cluster_object()))
        for stack in ("shop", "other"):
            net = NetworkSpec(name=f"{stack}_net", driver="overlay", labels=labels(stack))
            secret = SecretSpec(name=f"{stack}_pass", data=b"x", labels=labels(stack))
            self(create_network, net, NetworkId(f"{stack}-net"))
            self(create_file, secret, SecretId(f"{stack}-pass"))
            self(create_service, service(f"{stack}_web", stack), self.new_id)
        self(create_service, service("plain", ""), self.new_id)

    def __call__(self, command: Any, *arguments: Any, **more: Any) -> Any:
        tx = Transaction(self.state, seconds(1000))
        result = command(tx, *arguments, **more)
        self.state = self.state.apply(tx.changes)
        return result

    def as_token(self, command: Any, *arguments: Any, by: DeployToken = TOKEN, **more: Any) -> Any:
        tx = Transaction(self.state, seconds(1000))
        result = command(tx, *arguments, **more)
        check_changes(tx, self.state, by)
        self.state = self.state.apply(tx.changes)
        return result

    def service(self, name: str) -> Service:
        found = self.state.service_by_name(name)
        assert found is not None
        return found

    def refused(self, message: str, command: Any, *arguments: Any, **more: Any) -> None:
        with pytest.raises(PermissionDenied, match=message):
            self.as_token(command, *arguments, **more)

    def update(self, name: str, wanted: ServiceSpec) -> tuple[Any, ...]:
        found = self.service(name)
        return (update_service, found.id, found.meta.version, wanted)


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


def test_a_token_sees_only_objects_of_its_stacks(cluster: Cluster) -> None:
    for name in ("shop_web", "other_web"):
        task = make_task(f"task-{name}", cluster.service(name), node="n1")
        cluster(lambda tx, task=task: tx.create(task))
    for stack in ("shop", "other"):
        cluster(take_lease, stack, holder="a", token="", seconds=9, new_id=cluster.new_id)
    seen = visible(cluster.state, TOKEN)
    assert [one.spec.name for one in seen.services] == ["shop_web"]
    assert [one.spec.name for one in seen.secrets] == ["shop_pass"]
    assert [one.spec.name for one in seen.networks] == ["shop_net"]
    assert [one.id for one in seen.tasks] == ["task-shop_web"]
    assert [one.name for one in seen.stacks] == ["shop"]
    assert [one.id for one in seen.nodes] == ["n1"]
    assert (seen.cluster, len(seen.tokens)) == (None, 0)
    assert seen.revision == cluster.state.revision
    granted = visible(cluster.state, replace(TOKEN, networks=("other_net",)))
    assert {one.spec.name for one in granted.networks} == {"shop_net", "other_net"}


def test_a_token_deploys_changes_and_removes_its_own_stacks(cluster: Cluster) -> None:
    made = Deployment(
        secrets=(SecretSpec(name="blog-eu_pass", data=b"x", labels=labels("blog-eu")),),
        networks=(NetworkSpec(name="blog-eu_n", driver="overlay", labels=labels("blog-eu")),),
        services=(WantedService(spec=service("blog-eu_web", "blog-eu")),),
    )
    cluster.as_token(deploy_stack, "blog-eu", made, cluster.new_id)
    changed = replace(service("shop_web"), labels={**labels("shop"), "a": "b"})
    cluster.as_token(*cluster.update("shop_web", changed))
    web = cluster.service("shop_web")
    cluster.as_token(roll_back_service, web.id, web.meta.version)
    lease = cluster.as_token(
        take_lease, "shop", holder="a", token="", seconds=9, new_id=cluster.new_id
    )
    cluster.as_token(release_lease, "shop", lease.token)
    cluster.as_token(remove_service, "shop_web")
    cluster.as_token(remove_file, "secret", "shop_pass")


def test_a_token_restores_only_its_own_removed_stacks(cluster: Cluster) -> None:
    new_id = cluster.new_id
    for stack in ("shop", "other"):
        cluster(deploy_stack, stack, Deployment(), new_id)
    cluster.as_token(remove_service, "shop_web")
    cluster.as_token(remove_file, "secret", "shop_pass")
    cluster(remove_service, "other_web")
    seen = visible(cluster.state, TOKEN)
    assert {one.stack for one in seen.revisions} == {":shop"}
    cluster.as_token(roll_back_stack, "shop", 0, new_id, author="ci", lease="")
    assert cluster.service("shop_web")
    cluster.refused("stack other", roll_back_stack, "other", 0, new_id, author="ci", lease="")


def test_a_token_cannot_change_objects_of_others(cluster: Cluster) -> None:
    who = "deploy token ci may only deploy shop, blog-\\*, and may not "
    new_id = cluster.new_id
    cluster.refused(
        who + "make or change service other_web of stack other", remove_service, "other_web"
    )
    cluster.refused("service plain of no stack", remove_service, "plain")
    cluster.refused("secret other_pass", remove_file, "secret", "other_pass")
    cluster.refused("service x of no stack", create_service, service("x", ""), new_id)
    cluster.refused("of stack other", create_service, service("shop_x", "other"), new_id)
    cluster.refused("begin with shop_", create_service, service("x", "shop"), new_id)
    cluster.refused("begin with shop_", create_service, service("other_x", "shop"), new_id)
    # a service does not change hands, in neither direction
    cluster.refused("other_web", *cluster.update("other_web", service("other_web", "shop")))
    cluster.refused("of stack other", *cluster.update("shop_web", service("shop_web", "other")))
    cluster.refused(
        "deploy stack other",
        take_lease, "other", holder="a", token="", seconds=9, new_id=new_id,
    )  # fmt: skip
    web = cluster.service("other_web")
    disguised = WantedService(
        service_id=web.id, version=web.meta.version, spec=service("other_web", "shop")
    )
    cluster.refused("other_web", deploy_stack, "shop", Deployment(services=(disguised,)), new_id)
    held = cluster.state.cluster
    assert held is not None
    wanted = replace(held, spec=replace(held.spec, labels={"a": "b"}))
    cluster.refused("change a cluster", lambda tx: tx.update(wanted))
    node = cluster.state.nodes.get("n1")
    assert node is not None
    drained = replace(node, spec=replace(node.spec, availability="drain"))
    cluster.refused("change a node", lambda tx: tx.update(drained))
    cluster.refused("change a deploytoken", lambda tx: tx.create(TOKEN))


def test_a_token_cannot_use_secrets_configs_and_networks_of_other_stacks(cluster: Cluster) -> None:
    plain = service("shop_web")
    container = plain.task_template.container_spec
    assert container is not None

    def with_container(**members: Any) -> ServiceSpec:
        template = replace(plain.task_template, container_spec=replace(container, **members))
        return replace(plain, task_template=template)

    def with_network(target: str) -> ServiceSpec:
        networks = (NetworkAttachmentConfig(target=target),)
        return replace(plain, task_template=replace(plain.task_template, networks=networks))

    target = FileTarget(name="p", uid="0", gid="0", mode=0o444)
    for stack in ("shop", "other"):
        reference = SecretReference(
            file=target, secret_id=f"{stack}-pass", secret_name=f"{stack}_pass"
        )
        request = cluster.update("shop_web", with_container(secrets=(reference,)))
        if stack == "shop":
            cluster.as_token(*request)
        else:
            cluster.refused("give secret other_pass to service shop_web", *request)
    cluster.as_token(*cluster.update("shop_web", with_network("shop_net")))
    cluster.refused("network other_net", *cluster.update("shop_web", with_network("other_net")))
    granted = replace(TOKEN, networks=("other_net",))
    cluster.as_token(*cluster.update("shop_web", with_network("other_net")), by=granted)


def test_a_token_cannot_mount_a_volume_that_may_belong_to_another_stack(cluster: Cluster) -> None:
    cluster(create_service, service("shop_x_web", "shop_x"), cluster.new_id)
    plain = service("shop_web")
    container = plain.task_template.container_spec
    assert container is not None

    def mounting(source: str) -> ServiceSpec:
        mounts = (Mount(type="volume", source=source, target="/d"),)
        template = replace(plain.task_template, container_spec=replace(container, mounts=mounts))
        return replace(plain, task_template=template)

    cluster.refused(
        "it belongs to stack shop_x", *cluster.update("shop_web", mounting("shop_x_data"))
    )
    cluster(remove_service, "shop_x_web")  # its volumes stay
    cluster.refused(
        "it belongs to stack shop_x", *cluster.update("shop_web", mounting("shop_x_data"))
    )
    cluster.as_token(*cluster.update("shop_web", mounting("shop_y_data")))
    cluster.refused("--allow volume=data", *cluster.update("shop_web", mounting("data")))
    granted = replace(TOKEN, allowed=("volume=shop_x_data",))
    cluster.as_token(*cluster.update("shop_web", mounting("shop_x_data")), by=granted)


def test_finding_the_owner_of_a_long_volume_name_needs_little_memory(cluster: Cluster) -> None:
    cluster(create_service, service("shop_x_web", "shop_x"), cluster.new_id)
    volume = "shop" + "_" * 20_000  # as an earlier release may have stored it
    tracemalloc.start()
    try:
        others = OtherStacks(cluster.state, TOKEN)
        assert others.owner_of_volume(volume) == ""
        assert others.owner_of_volume(f"shop_x_{volume}") == "shop_x"
        assert tracemalloc.get_traced_memory()[1] < 1 << 20
    finally:
        tracemalloc.stop()


def test_a_state_without_other_stacks_does_not_name_the_owner_of_a_volume() -> None:
    token = replace(TOKEN, stacks=("other_x",))
    made = NodeVolume(name="other_x_old", labels=labels("other"))
    state = make_state(replace(make_node("n1"), volumes=(made,)))
    assert OtherStacks(state, token).owner_of_volume(made.name) == "other"
    assert not OtherStacks(without_others(state, token), token).owner_of_volume(made.name)


def test_the_longest_matching_stack_name_owns_a_volume_unless_another_stack_uses_it(
    cluster: Cluster,
) -> None:
    token = replace(TOKEN, stacks=("other_x",))

    def mounting(stack: str, volume: str) -> ServiceSpec:
        plain = service(f"{stack}_db", stack)
        container = plain.task_template.container_spec
        assert container is not None
        mounts = (Mount(type="volume", source=volume, target="/d"),)
        template = replace(plain.task_template, container_spec=replace(container, mounts=mounts))
        return replace(plain, task_template=template)

    def refused(volume: str) -> None:
        text = (
            f"volume {volume} to service other_x_db: it belongs to stack other; choose another name"
        )
        cluster.refused(text, create_service, mounting("other_x", volume), cluster.new_id, by=token)

    made = NodeVolume(name="other_x_old", labels=labels("other"))
    node = cluster.state.nodes.get("n1")
    assert node is not None
    cluster(lambda tx: tx.update(replace(node, volumes=(made,))))
    cluster(create_service, mounting("other", "other_x_used"), cluster.new_id)
    refused("other_x_old")
    refused("other_x_old-aside-20261226-140512")
    refused("other_x_used-aside-20261226-140512")
    own = mounting("other_x", "other_x_own-aside-20261226-140512")
    cluster.refused("has set aside", create_service, own, cluster.new_id, by=token)
    refused("other_x_used")
    cluster.as_token(create_service, mounting("other_x", "other_x_data"), cluster.new_id, by=token)


def extended(name: str, **document: Any) -> ServiceSpec:
    """Return a service of the stack shop with settings beyond the Engine API."""
    plain = service(name)
    label = {EXTENSION_LABEL: msgspec.json.encode(document).decode()} if document else {}
    return replace(plain, labels={**plain.labels, **label})


def test_a_step_cannot_use_objects_of_other_stacks(cluster: Cluster) -> None:
    cluster(create_service, service("shop_eu_web", "shop_eu"), cluster.new_id)

    def mounting(volume: str) -> ServiceSpec:
        mount = {"Type": "volume", "Source": volume, "Target": "/m"}
        return extended(
            "shop_web", pre_start=[{"template": {"ContainerSpec": {"Mounts": [mount]}}}]
        )

    cluster.refused(
        "may not give volume shop_eu_data to pre_start step 1 of service shop_web: "
        "it belongs to stack shop_eu",
        *cluster.update("shop_web", mounting("shop_eu_data")),
    )
    cluster.as_token(*cluster.update("shop_web", mounting("shop_data")))


def test_a_step_is_judged_whenever_a_request_makes_it_run_again(cluster: Cluster) -> None:
    plain = service("shop_web")
    mount = {"Type": "bind", "Source": "/etc", "Target": "/m"}
    step = {"template": {"ContainerSpec": {"Mounts": [mount]}}}
    reaching = extended("shop_web", pre_start=[step])
    refused = "may not give pre_start step 1 of service shop_web the bind mount of /etc"
    new_id, web = cluster.new_id, cluster.service("shop_web")

    def deploy(wanted: ServiceSpec) -> None:
        found = cluster.service("shop_web")
        one = WantedService(service_id=found.id, version=found.meta.version, spec=wanted)
        cluster(deploy_stack, "shop", Deployment(services=(one,)), new_id)

    deploy(reaching)
    scaled = replace(reaching, mode=ServiceMode(replicated=ReplicatedMode(replicas=2)))
    cluster.refused(refused, *cluster.update("shop_web", scaled))
    task = make_task("t1", cluster.service("shop_web"), node="n1")
    cluster(lambda tx: tx.create(task))
    cluster.refused(refused, restart_task, "t1")
    deploy(plain)
    version = cluster.service("shop_web").meta.version
    cluster.refused(refused, roll_back_service, web.id, version)
    cluster.refused(refused, roll_back_stack, "shop", 0, new_id, author="ci", lease="")


def test_a_volume_mounted_only_by_a_step_belongs_to_its_stack(cluster: Cluster) -> None:
    mount = {"Type": "volume", "Source": "shop_eu_seed", "Target": "/m"}
    step = {"template": {"ContainerSpec": {"Mounts": [mount]}}}
    cluster(*cluster.update("shop_web", extended("shop_web", pre_start=[step])))
    plain = service("shop_eu_db", "shop_eu")
    template = plain.task_template
    assert template.container_spec is not None
    mounts = (Mount(type="volume", source="shop_eu_seed", target="/d"),)
    container = replace(template.container_spec, mounts=mounts)
    wanted = replace(plain, task_template=replace(template, container_spec=container))
    token = replace(TOKEN, stacks=("shop_eu",))
    cluster.refused("belongs to stack shop;", create_service, wanted, cluster.new_id, by=token)


def test_a_dependency_does_not_reveal_services_of_other_stacks(cluster: Cluster) -> None:
    cluster(create_service, service("shop_eu_web", "shop_eu"), cluster.new_id)

    def depending(*names: str) -> ServiceSpec:
        return extended("shop_web", depends_on={name: {} for name in names})

    for name in ("other_web", "other_none", "plain", "none", "shop_eu_web", "shop_eu_none"):
        message = (
            f"may not let service shop_web depend on service {name}: it is outside the token's"
        )
        cluster.refused(message, *cluster.update("shop_web", depending(name)))
    cluster(create_service, service("shop_db"), cluster.new_id)
    cluster.as_token(*cluster.update("shop_web", depending("shop_db", "shop_later", "blog-a_db")))


def test_a_token_cannot_resume_an_update_with_rights_that_it_lacks(cluster: Cluster) -> None:
    plain = service("shop_web")
    container = plain.task_template.container_spec
    assert container is not None
    mounts = (Mount(type="bind", source="/", target="/host"),)
    template = replace(plain.task_template, container_spec=replace(container, mounts=mounts))
    cluster(*cluster.update("shop_web", replace(plain, task_template=template)))
    web = cluster.service("shop_web")
    cluster.as_token(*cluster.update("shop_web", web.spec))  # changes nothing
    paused = UpdateStatus(state="paused")
    cluster(lambda tx: tx.update(replace(cluster.service("shop_web"), update_status=paused)))
    cluster.refused("--allow host-binds", *cluster.update("shop_web", web.spec))


def test_a_token_cannot_change_a_service_with_rights_that_it_lacks(cluster: Cluster) -> None:
    plain = service("shop_web")
    container = plain.task_template.container_spec
    assert container is not None
    mounts = (Mount(type="bind", source="/", target="/host"),)
    template = replace(plain.task_template, container_spec=replace(container, mounts=mounts))
    cluster(*cluster.update("shop_web", replace(plain, task_template=template)))
    other_image = replace(template, container_spec=replace(container, image="mine", mounts=mounts))
    cluster.refused(
        "--allow host-binds",
        *cluster.update("shop_web", replace(plain, task_template=other_image)),
    )
    cluster(*cluster.update("shop_web", plain))
    web = cluster.service("shop_web")
    cluster.refused("--allow host-binds", roll_back_service, web.id, web.meta.version)
    cluster.as_token(remove_service, "shop_web")


def test_a_token_creates_only_plain_overlay_networks(cluster: Cluster) -> None:
    for wrong in (
        NetworkSpec(name="shop_in", driver="overlay", ingress=True, labels=labels("shop")),
        NetworkSpec(name="shop_br", driver="bridge", labels=labels("shop")),
    ):
        cluster.refused("plain overlay network", create_network, wrong, NetworkId("n"))


def test_a_rotation_by_a_token_does_not_change_other_stacks(cluster: Cluster) -> None:
    guest = service("other_guest", "other")
    container = guest.task_template.container_spec
    assert container is not None
    reference = SecretReference(
        file=FileTarget(name="p", uid="0", gid="0", mode=0o444),
        secret_id="shop-pass", secret_name="shop_pass",
    )  # fmt: skip
    template = replace(guest.task_template, container_spec=replace(container, secrets=(reference,)))
    cluster(create_service, replace(guest, task_template=template), cluster.new_id)
    [secret] = cluster.state.secrets.find("name", "shop_pass")
    change = SecretSpec(name="shop_pass", data=b"y", labels=labels("shop"))
    cluster.refused(
        "other_guest",
        update_file, secret.id, secret.meta.version, change, cluster.new_id,
    )  # fmt: skip


def at(registry: str) -> ServiceSpec:
    plain = service("shop_web")
    container = plain.task_template.container_spec
    assert container is not None
    container = replace(container, image=f"{registry}/web:1")
    return replace(plain, task_template=replace(plain.task_template, container_spec=container))


def test_stored_credentials_are_not_sent_to_another_registry(cluster: Cluster) -> None:
    theirs = Credentials(given=RegistryAuth(encoded="theirs"), is_given=True)
    mine = Credentials(given=RegistryAuth(encoded="mine"), is_given=True)
    third = Credentials(given=RegistryAuth(encoded="third"), is_given=True)
    before = Credentials(from_previous_spec=True)
    cluster(*cluster.update("shop_web", at("good.example")), theirs)
    cluster.as_token(*cluster.update("shop_web", at("good.example:443")), mine)
    cluster(*cluster.update("shop_web", at("good.example")), theirs)
    message = "stored registry login of service shop_web for evil.example"
    cluster.refused(message, *cluster.update("shop_web", at("evil.example")))
    cluster.as_token(*cluster.update("shop_web", at("evil.example")), third)
    cluster.refused(message, *cluster.update("shop_web", at("evil.example/x")), before)
    web = cluster.service("shop_web")
    cluster.as_token(roll_back_service, web.id, web.meta.version)
    kept = cluster.service("shop_web").registry_auth
    assert kept == RegistryAuth(encoded="theirs")


def test_capital_letters_in_an_image_name_mean_a_registry(cluster: Cluster) -> None:
    theirs = Credentials(given=RegistryAuth(encoded="theirs"), is_given=True)
    cluster(*cluster.update("shop_web", at("team")), theirs)
    web = cluster.service("shop_web")
    template = web.spec.task_template
    assert template.container_spec is not None
    container = replace(template.container_spec, image="EVIL/img")
    wanted = replace(web.spec, task_template=replace(template, container_spec=container))
    cluster.refused("login of service shop_web for evil", *cluster.update("shop_web", wanted))


def test_a_rollback_of_a_stack_sends_no_credentials_to_another_registry(cluster: Cluster) -> None:
    def deployment(registry: str, login: str) -> Deployment:
        web, auth = cluster.service("shop_web"), RegistryAuth(encoded=login)
        wanted = WantedService(
            service_id=web.id,
            version=web.meta.version,
            spec=at(registry),
            auth=auth,
            is_auth_given=bool(login),
        )
        return Deployment(services=(wanted,))

    back = (roll_back_stack, "shop", 0, cluster.new_id)
    cluster(deploy_stack, "shop", deployment("good.example", "theirs"), cluster.new_id)
    cluster.as_token(deploy_stack, "shop", deployment("other.example", "mine"), cluster.new_id)
    cluster.as_token(*back, author="ci", lease="")
    web = cluster.service("shop_web")
    assert web.spec == cluster.state.revisions_of("shop")[-1].services[0]
    assert web.registry_auth == RegistryAuth(encoded="theirs")
    cluster.as_token(*back, author="ci", lease="")
    assert cluster.service("shop_web").registry_auth == RegistryAuth(encoded="mine")
    refused = (deploy_stack, "shop", deployment("evil.example", ""), cluster.new_id)
    cluster.refused("stored registry login of service shop_web for evil.example", *refused)


def test_a_token_records_the_nodes_of_paths_only_for_its_stacks(cluster: Cluster) -> None:
    def record(tx: Transaction, stack: str) -> None:
        assert tx.state.cluster is not None
        home = PathHome(stack=stack, service="db", path="/d", node_id=NodeId("n1"), node_name="n1")
        tx.update(replace(tx.state.cluster, path_homes=(home,)))

    cluster.as_token(record, "shop")
    cluster.refused("change a cluster", record, "other")


def test_a_dot_in_a_name_leads_into_no_other_stack(cluster: Cluster) -> None:
    # The first such name raises the stored format, which a token may do.
    cluster.as_token(create_service, service("shop_wazuh.manager"), cluster.new_id)
    for name in ("other_web.1", "shop.other_web", "tasks.shop_web"):
        cluster.refused(name, create_service, service(name), cluster.new_id)


@pytest.mark.parametrize(("owner", "where"), [("other", "of stack other"), ("", "of no stack")])
def test_a_new_label_takes_over_no_service_even_if_its_name_fits(owner: str, where: str) -> None:
    cluster = Cluster()
    cluster(create_service, service("shop_admin", owner), cluster.new_id)
    relabelling = cluster.update("shop_admin", service("shop_admin", "shop"))
    cluster.refused(f"service shop_admin {where}", *relabelling)
