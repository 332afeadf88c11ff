"""Secrets and configs of a stack rotate when a client updates them, as Docker's client does."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.deployments.rollbacks import roll_back_stack
from cluster.commands.deployments.stacks import Deployment, WantedService, deploy_stack
from cluster.commands.files import digest_of, with_digest
from cluster.commands.secrets_configs import create_file, update_file
from cluster.commands.services import create_service, roll_back_service, update_service
from cluster.errors import InvalidArgument, OutOfSequence
from cluster.model.ids import ConfigId, SecretId
from cluster.model.meta import Meta
from cluster.model.services.container import ConfigReference, Driver, FileTarget, SecretReference
from cluster.model.services.secrets_configs import Config, ConfigSpec, Secret, SecretSpec
from cluster.model.services.service import Service, ServiceSpec
from cluster.store.change import StoredObject
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.content_digest import versioned_name
from stack.engine_api.well_known import CONTENT_LABEL, NAMESPACE_LABEL, VERSION_LABEL
from tests.unit.cluster.commands.transactions import spec
from tools.support.builders import counting_ids, make_task, seconds

LABELS = {NAMESPACE_LABEL: "shop"}


def wanted(data: bytes, name: str = "shop_pass", **more: Any) -> SecretSpec:
    return SecretSpec(name=name, data=data, labels=LABELS, **more)


def version_name(data: bytes) -> str:
    return versioned_name("shop_pass", digest_of(wanted(data)))


class Cluster:
    """A state, and what the stock client sends to it."""

    def __init__(self) -> None:
        self.state = ClusterState()
        self.new_id = counting_ids("x")

    def __call__(self, command: Any, *arguments: Any, **more: Any) -> Any:
        tx = Transaction(self.state, seconds(1000))
        result = command(tx, *arguments, **more)
        self.state = self.state.apply(tx.changes)
        return result

    def create(self, data: bytes, name: str = "shop_pass") -> None:
        made = with_digest(wanted(data, name))
        self(create_file, made, SecretId(self.new_id()))

    def update(self, data: bytes, **more: Any) -> None:
        secret = self.secret()
        version = secret.meta.version
        self(update_file, secret.id, version, wanted(data, **more), self.new_id)

    def secret(self, name: str = "shop_pass") -> Secret:
        [found] = self.state.secrets.find("name", name)
        return found

    def names(self) -> set[str]:
        return {one.spec.name for one in self.state.secrets}

    def service(self, name: str) -> Service:
        found = self.state.service_by_name(name)
        assert found is not None
        return found

    def put(self, name: str, *, uses: str = "", stack: str = "shop") -> ServiceSpec:
        """Make a service, or change it to use the secret that now has a name."""
        made = replace(spec(name), labels={NAMESPACE_LABEL: stack} if stack else {})
        if uses:
            made = using(made, self.secret(uses))
        present = self.state.service_by_name(name)
        if present is None:
            self(create_service, made, self.new_id)
        else:
            self(update_service, present.id, present.meta.version, made)
        return made

    def content(self, name: str) -> bytes:
        container = self.service(name).spec.task_template.container_spec
        assert container is not None
        [reference] = container.secrets
        secret = self.state.secret(SecretId(reference.secret_id))
        assert secret is not None
        return secret.spec.data


def using(service: ServiceSpec, secret: Secret) -> ServiceSpec:
    reference = SecretReference(
        file=FileTarget(name="pass", uid="0", gid="0", mode=0o444),
        secret_id=secret.id,
        secret_name=secret.spec.name,
    )
    container = service.task_template.container_spec
    assert container is not None
    template = replace(
        service.task_template, container_spec=replace(container, secrets=(reference,))
    )
    return replace(service, task_template=template)


@pytest.fixture
def cluster() -> Cluster:
    """A stack whose service ``shop_web`` uses ``shop_pass`` and ``shop_api`` does not."""
    made = Cluster()
    made.create(b"1")
    made.put("shop_web", uses="shop_pass")
    made.put("shop_api")
    return made


def test_changed_content_becomes_a_new_object_under_the_same_name(cluster: Cluster) -> None:
    first = cluster.secret()
    api = cluster.service("shop_api")
    cluster.update(b"2")
    assert cluster.names() == {"shop_pass", version_name(b"1")}
    assert cluster.secret().id != first.id
    old = cluster.state.secret(first.id)
    assert old is not None
    assert (old.spec.data, old.spec.name) == (b"1", version_name(b"1"))
    assert (old.spec.labels or {})[VERSION_LABEL] == "shop_pass"
    assert cluster.content("shop_web") == b"2"
    assert cluster.service("shop_api") == api


def test_repeating_the_update_changes_nothing(cluster: Cluster) -> None:
    cluster.update(b"2")
    before = cluster.state
    cluster.put("shop_web", uses="shop_pass")
    cluster.update(b"2")
    assert [_undated(item) for item in cluster.state.everything()] == [
        _undated(item) for item in before.everything()
    ]


def _undated(item: StoredObject) -> StoredObject:
    """The object without its version, which every write moves."""
    return replace(item, meta=Meta())


def test_former_content_returns_as_the_former_object(cluster: Cluster) -> None:
    first = cluster.secret().id
    cluster.update(b"2")
    cluster.update(b"1")
    assert cluster.secret().id == first
    assert cluster.content("shop_web") == b"1"
    assert cluster.names() == {"shop_pass", version_name(b"2")}


def test_versions_that_no_rollback_needs_are_removed(cluster: Cluster) -> None:
    for content in (b"2", b"3", b"4"):
        cluster.update(content)
    assert cluster.names() == {"shop_pass", version_name(b"3")}
    service = cluster.service("shop_web")
    cluster(roll_back_service, service.id, service.meta.version)
    assert cluster.content("shop_web") == b"3"


def test_versions_of_kept_revisions_are_kept(cluster: Cluster) -> None:
    service = cluster.service("shop_web")
    same = WantedService(service_id=service.id, version=service.meta.version, spec=service.spec)
    cluster(deploy_stack, "shop", Deployment(services=(same,)), cluster.new_id)
    for content in (b"2", b"3", b"4"):
        cluster.update(content)
    assert cluster.names() == {"shop_pass", version_name(b"3"), version_name(b"1")}
    cluster(roll_back_stack, "shop", 1, cluster.new_id, author="me", lease="")
    assert cluster.content("shop_web") == b"1"


@pytest.mark.parametrize(("has_held", "former"), [(False, b"1"), (True, b"2")])
def test_a_rollback_returns_to_a_version_that_has_run(
    cluster: Cluster, has_held: bool, former: bytes
) -> None:
    """The stock client deploys a file by one request for each secret, and one for the service."""
    old = make_task("t1", cluster.service("shop_web"))
    cluster(lambda tx: tx.create(old))
    cluster.update(b"2")
    new = make_task("t2", cluster.service("shop_web"), at=1 if has_held else 999)
    cluster(lambda tx: tx.create(new))
    web = cluster.service("shop_web")
    template = replace(web.spec.task_template, force_update=1)
    changed = replace(web.spec, task_template=template)
    cluster(update_service, web.id, web.meta.version, changed)
    web = cluster.service("shop_web")
    cluster(roll_back_service, web.id, web.meta.version)
    assert cluster.content("shop_web") == former
    web = cluster.service("shop_web")
    cluster(roll_back_service, web.id, web.meta.version)
    assert cluster.service("shop_web").spec == changed


def test_an_outdated_object_version_is_rejected(cluster: Cluster) -> None:
    secret = cluster.secret()
    with pytest.raises(OutOfSequence):
        cluster(update_file, secret.id, 999, wanted(b"2"), cluster.new_id)
    assert cluster.secret() == secret


def test_an_update_of_labels_keeps_the_label_with_the_digest(cluster: Cluster) -> None:
    secret = cluster.secret()
    change = SecretSpec(name="shop_pass", labels={**LABELS, "a": "b"})
    cluster(update_file, secret.id, secret.meta.version, change, cluster.new_id)
    digest = digest_of(wanted(b"1"))
    assert cluster.secret().spec.labels == {**LABELS, "a": "b", CONTENT_LABEL: digest}
    assert cluster.secret().spec.data == b"1"


def test_secrets_outside_of_the_stack_do_not_rotate(cluster: Cluster) -> None:
    plain = SecretSpec(name="plain", data=b"1")
    cluster(create_file, plain, SecretId("p"))
    for name, labels in (("plain", None), ("plain", LABELS), ("shop_pass", {})):
        secret = cluster.secret(name)
        other = SecretSpec(name=name, data=b"2", labels=labels)
        with pytest.raises(InvalidArgument, match="only updates to Labels are allowed"):
            cluster(update_file, secret.id, secret.meta.version, other, cluster.new_id)


def test_an_older_version_does_not_rotate(cluster: Cluster) -> None:
    cluster.update(b"2")
    old = cluster.secret(version_name(b"1"))
    change = wanted(b"9", old.spec.name)
    with pytest.raises(InvalidArgument, match="is a version of shop_pass; update that"):
        cluster(update_file, old.id, old.meta.version, change, cluster.new_id)


def test_services_outside_of_the_stack_follow_if_they_use_the_newest_version(
    cluster: Cluster,
) -> None:
    cluster.put("guest", uses="shop_pass", stack="")
    cluster.update(b"2")
    cluster.put("pinned", uses=version_name(b"1"), stack="")
    cluster.update(b"3")
    assert (cluster.content("guest"), cluster.content("pinned")) == (b"3", b"1")


def test_versions_made_by_our_client_are_recognized(cluster: Cluster) -> None:
    digest = digest_of(wanted(b"2"))
    labels = {**LABELS, CONTENT_LABEL: digest, VERSION_LABEL: "shop_pass"}
    made = SecretSpec(name=version_name(b"2"), data=b"2", labels=labels)
    cluster(create_file, made, SecretId("second"))
    cluster.put("shop_web", uses=version_name(b"2"))
    before = cluster.service("shop_web")
    cluster.update(b"2")
    assert cluster.secret().id == "second"
    assert VERSION_LABEL not in (cluster.secret().spec.labels or {})
    assert cluster.service("shop_web") == before  # it had that content already
    cluster.update(b"3")
    assert cluster.content("shop_web") == b"3"


def test_a_changed_template_driver_counts_as_changed_content(cluster: Cluster) -> None:
    cluster.update(b"1", templating=Driver(name="golang"))
    templating = cluster.secret().spec.templating
    assert templating == Driver(name="golang")
    assert cluster.content("shop_web") == b"1"
    assert len(cluster.names()) == 2


def test_configs_rotate_in_the_same_way(cluster: Cluster) -> None:
    first = ConfigSpec(name="shop_conf", data=b"1", labels=LABELS)
    cluster(create_file, first, ConfigId("c"))
    target = FileTarget(name="/conf", uid="0", gid="0", mode=0o444)
    reference = ConfigReference(file=target, config_id="c", config_name="shop_conf")
    made = cluster.put("shop_api")
    container = made.task_template.container_spec
    assert container is not None
    template = replace(made.task_template, container_spec=replace(container, configs=(reference,)))
    service = cluster.service("shop_api")
    cluster(
        update_service,
        service.id,
        service.meta.version,
        replace(made, task_template=template),
    )

    def rotate(data: bytes) -> Config:
        [config] = cluster.state.configs.find("name", "shop_conf")
        change = replace(first, data=data)
        cluster(update_file, config.id, config.meta.version, change, cluster.new_id)
        [config] = cluster.state.configs.find("name", "shop_conf")
        return config

    second = rotate(b"2")
    container = cluster.service("shop_api").spec.task_template.container_spec
    assert container is not None
    assert [one.config_id for one in container.configs] == [second.id]
    assert second.spec.data == b"2"
    assert rotate(b"1").id == "c"
