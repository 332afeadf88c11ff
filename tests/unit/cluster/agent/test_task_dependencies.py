import pytest

from cluster.agent.task_dependencies import TaskDependencies
from cluster.errors import NotFound, Unavailable
from cluster.model.ids import ConfigId, SecretId, ServiceId
from cluster.model.images.registry_login import RegistryAuth, RegistryLogin
from cluster.model.meta import Meta
from cluster.model.services.secrets_configs import Config, ConfigSpec, Secret, SecretSpec
from cluster.rpc.messages import AssignmentsMessage

SECRET = Secret(id=SecretId("s"), meta=Meta(), spec=SecretSpec(name="pass", data=b"x"))
CONFIG = Config(id=ConfigId("c"), meta=Meta(), spec=ConfigSpec(name="conf", data=b"y"))
FULL = AssignmentsMessage(sequence=0, is_complete=True, secrets=(SECRET,), configs=(CONFIG,))


def test_files_are_unavailable_before_the_first_message() -> None:
    files = TaskDependencies()
    with pytest.raises(Unavailable, match="secret pass not received yet"):
        files.secret(SECRET.id, "pass")
    with pytest.raises(Unavailable, match="config conf not received yet"):
        files.config(CONFIG.id, "conf")


def test_files_are_available_until_they_are_removed() -> None:
    files = TaskDependencies()
    files.apply(FULL)
    files.apply(AssignmentsMessage(sequence=1))
    assert files.secret(SECRET.id, "pass").data == b"x"
    assert files.config(CONFIG.id, "conf").data == b"y"
    files.apply(
        AssignmentsMessage(sequence=2, removed_secrets=(SECRET.id,), removed_configs=(CONFIG.id,))
    )
    with pytest.raises(NotFound, match="secret pass not found"):
        files.secret(SECRET.id, "pass")
    with pytest.raises(NotFound, match="config conf not found"):
        files.config(CONFIG.id, "conf")


def test_a_full_set_replaces_all_files() -> None:
    files = TaskDependencies()
    files.apply(FULL)
    files.apply(AssignmentsMessage(sequence=0, is_complete=True))
    with pytest.raises(NotFound):
        files.secret(SECRET.id, "pass")


def test_leaving_the_cluster_forgets_all_files() -> None:
    files = TaskDependencies()
    files.apply(FULL)
    files.forget()
    with pytest.raises(NotFound):
        files.config(CONFIG.id, "conf")


def test_logins_are_available_until_they_are_removed() -> None:
    files = TaskDependencies()
    web = ServiceId("web")
    with pytest.raises(Unavailable, match="login for the image's registry not received yet"):
        files.registry_auth(web)
    login = RegistryLogin(service_id=web, auth=RegistryAuth(encoded="x"))
    files.apply(AssignmentsMessage(sequence=0, is_complete=True, logins=(login,)))
    assert files.registry_auth(web) == login.auth
    assert files.registry_auth(ServiceId("other")) is None
    files.apply(AssignmentsMessage(sequence=1, removed_logins=(web,)))
    assert files.registry_auth(web) is None
