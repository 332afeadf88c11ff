"""Archives of project files on the managers: what they accept, and how long they keep it."""

import pytest
from msgspec.structs import replace

from cluster.commands.access.token_quota import Sizes, check_quota
from cluster.commands.deployments.stacks import Deployment, WantedService, Watch, deploy_stack
from cluster.commands.services import remove_service
from cluster.errors import InvalidArgument
from cluster.model.services.container import Driver, FileTarget, Mount, SecretReference
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import (
    ContainerExtensions,
    Extensions,
    PreStartStep,
    ProjectFile,
    VolumeFill,
    label_text,
)
from stack.engine_api.project_files import ARCHIVE_LABEL, MOST_BYTES, TARGETS, Entry, pack
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.commands.access.scoped_token import TOKEN
from tests.unit.cluster.commands.stack_steps import LABELS, Cluster, secret, service

SITE = ProjectFile(archive=f"{TARGETS}site", path="site", target="/www")
FULL = MOST_BYTES - 100


def archive(name: str, size: int = 1):
    made = secret(name, pack([Entry("site", "", "file", bytes(size))]))
    return replace(made, labels={**made.labels, ARCHIVE_LABEL: '["site"]'})


def web(name: str, *, is_step: bool = False, **settings):
    container = ContainerExtensions(**settings or {"project_files": (SITE,)})
    step = Extensions(pre_start=(PreStartStep(container=container),))
    label = label_text(step if is_step else Extensions(container=container))
    spec = service("shop_web")
    files = replace(
        spec.task_template.container_spec,
        secrets=(SecretReference(secret_name=name, file=FileTarget(name=SITE.archive)),),
        mounts=(Mount(type="volume", source="shop_dir-data", target="/data"),),
    )
    template = replace(spec.task_template, container_spec=files)
    return replace(spec, labels={**LABELS, EXTENSION_LABEL: label}, task_template=template)


def deploy(cluster: Cluster, number: int, size: int = 1, **more) -> None:
    """Deploy another version of the site, within the quota of a token."""
    name = f"shop_site-{number}"
    spec = web(name)
    wanted = WantedService(spec=spec) if number == 1 else cluster.again("shop_web", spec)
    request = Deployment(services=(wanted,), secrets=(archive(name, size),), **more)

    def as_token(tx: Transaction) -> None:
        deploy_stack(tx, "shop", request, cluster._new_id)
        check_quota(tx, cluster.state, TOKEN, Sizes())

    cluster.now += 100
    cluster(as_token)


def test_a_token_can_deploy_the_largest_files_again_and_again_and_roll_back() -> None:
    cluster = Cluster()
    for number in range(1, 5):
        deploy(cluster, number, FULL)
    assert cluster.numbers() == [3, 4]
    assert sorted(one.spec.name for one in cluster.state.secrets) == ["shop_site-3", "shop_site-4"]
    cluster.roll_back()
    assert cluster.numbers() == [3, 4, 5]


def test_small_files_cost_no_revision() -> None:
    cluster = Cluster()
    for number in range(1, 12):
        deploy(cluster, number)
    assert cluster.numbers() == list(range(2, 12))


def test_the_revision_that_an_atomic_deployment_returns_to_stays() -> None:
    cluster, size = Cluster(), MOST_BYTES * 3 // 4
    deploy(cluster, 1, size)
    for number in (2, 3):
        deploy(cluster, number, size, watch=Watch(timeout=10**12, stable=0))
    assert cluster.numbers() == [1, 2, 3]


def test_a_removed_stack_comes_back_with_its_largest_files() -> None:
    cluster = Cluster()
    for number in (1, 2):
        deploy(cluster, number, FULL)

    def remove(tx: Transaction) -> None:
        remove_service(tx, "shop_web")
        check_quota(tx, cluster.state, TOKEN, Sizes())
        for one in list(tx.state.secrets):
            tx.delete(one)

    cluster(remove)
    cluster.roll_back()
    [reference] = cluster.service("shop_web").spec.task_template.container_spec.secrets
    assert cluster.state.secret(reference.secret_id).spec == archive("shop_site-2", FULL)


@pytest.mark.parametrize(
    ("data", "text"),
    [(b"canary", "it is no archive"), (bytes(MOST_BYTES + 1), "may have 8388608 bytes")],
    ids=("other", "large"),
)
def test_the_label_admits_archives_only(data, text) -> None:
    with pytest.raises(InvalidArgument, match=text):
        Cluster().deploy(secrets=(replace(archive("shop_a"), data=data),))


def test_the_label_takes_no_template_past_its_checks() -> None:
    template = replace(archive("shop_a", FULL), templating=Driver(name="golang"))
    with pytest.raises(InvalidArgument, match="less than 512000 bytes"):
        Cluster().deploy(secrets=(template,))


@pytest.mark.parametrize("is_step", [False, True])
@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"project_files": (replace(SITE, archive="/x"),)}, r"\[0\].archive: .* not the target"),
        ({"project_files": (replace(SITE, target="www"),)}, "is not an absolute path"),
        ({"project_files": (replace(SITE, target="/data/"),)}, "has another mount"),
        ({"project_files": (SITE, SITE)}, r"\[1\].target: .* has another mount"),
        ({"volume_fills": (VolumeFill(volume="other_data", path="data"),)}, "is not mounted"),
        ({"volume_fills": (VolumeFill(volume="shop_dir-data", path="d", archive="/x"),)}, "target"),
    ],
)
def test_files_come_from_own_secrets_and_go_to_own_mounts(settings, text, is_step) -> None:
    wanted = WantedService(spec=web("shop_a", is_step=is_step, **settings))
    with pytest.raises(InvalidArgument, match=text):
        Cluster().deploy(wanted, secrets=(archive("shop_a"),))
