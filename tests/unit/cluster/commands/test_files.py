"""Digests of secrets and configs equal those of the client, so that both find the same versions."""

import base64

import pytest

from cluster.commands.files import base_of, digest_of, is_name_of, with_digest
from cluster.model.services.container import Driver
from cluster.model.services.secrets_configs import SecretSpec
from stack.deploy.planning import file_versions as client
from stack.engine_api.well_known import CONTENT_LABEL, NAMESPACE_LABEL, VERSION_LABEL


@pytest.mark.parametrize("templating", ["", "golang"])
def test_digests_equal_those_of_the_client(templating: str) -> None:
    request = {"Name": "shop_pass", "Data": base64.b64encode(b"x").decode()}
    driver = Driver(name=templating) if templating else None
    spec = SecretSpec(name="shop_pass", data=b"x", templating=driver)
    if templating:
        request["Templating"] = {"Name": templating}  # type: ignore[assignment]
    assert digest_of(spec) == client.digest_of(request)


def test_a_version_has_the_digest_of_its_base_name() -> None:
    plain = SecretSpec(name="shop_pass", data=b"x")
    version = SecretSpec(name="other", data=b"x", labels={VERSION_LABEL: "shop_pass"})
    assert digest_of(version) == digest_of(plain)
    assert base_of(version) == "shop_pass"


def test_a_version_is_found_by_its_former_and_its_current_name() -> None:
    labels = {CONTENT_LABEL: "0123456789abcdef", VERSION_LABEL: "pass"}
    spec = SecretSpec(name="pass-0123456789", data=b"x", labels=labels)
    assert is_name_of(spec, "pass-0123456789")
    assert is_name_of(spec, "pass")
    assert not is_name_of(spec, "pass-9999999999")
    now_plain = SecretSpec(name="pass", data=b"x", labels={CONTENT_LABEL: "0123456789abcdef"})
    assert is_name_of(now_plain, "pass-0123456789")
    assert not is_name_of(SecretSpec(name="pass", data=b"x"), "pass-0123456789")


def test_only_objects_of_a_stack_get_a_digest() -> None:
    own = SecretSpec(name="shop_pass", data=b"x", labels={NAMESPACE_LABEL: "shop"})
    labels = with_digest(own).labels or {}
    assert labels == {NAMESPACE_LABEL: "shop", CONTENT_LABEL: digest_of(own)}
    plain = SecretSpec(name="pass", data=b"x")
    assert with_digest(plain) is plain
