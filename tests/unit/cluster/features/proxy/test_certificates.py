"""The doctor finds certificates of domains before they expire."""

import time

import msgspec
import pytest

from cluster.model.meta import Meta
from cluster.model.services.secrets_configs import Secret, SecretSpec
from cluster.model.units import SECOND_NS
from cluster.store.proxy import SECRET_PREFIX
from tests.unit.cluster.features.proxy.proxy_objects import CADDY, WEB, setup_findings
from tools.lab.host import run
from tools.support.builders import make_state


@pytest.mark.parametrize(("day", "found"), [(47, []), (49, ["warning"]), (65, ["error"])])
def test_a_certificate_is_found_in_the_last_quarter_of_its_lifetime(day, found, tmp_path) -> None:
    pem = run(
        "openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-days", "64", "-subj", "/CN=a",
        "-keyout", str(tmp_path / "key"), "-addext", "subjectAltName=DNS:a.test",
    ).stdout  # fmt: skip
    data = msgspec.msgpack.encode({"certificates/ca/a.test/a.test.crt": pem.encode()})
    stored = Secret(id="s", meta=Meta(), spec=SecretSpec(name=f"{SECRET_PREFIX}1", data=data))
    now = time.time_ns() + day * 86_400 * SECOND_NS
    assert [one.severity for one in setup_findings(make_state(WEB, CADDY, stored), now)] == found
    assert not list(setup_findings(make_state(CADDY, stored), now)), "no service has the domain"


def test_a_domain_without_a_certificate_is_found_if_the_proxy_is_deployed() -> None:
    [found] = setup_findings(make_state(WEB, CADDY), 0)
    assert (found.severity, found.text) == ("warning", "domain a.test has no certificate yet")
    assert not list(setup_findings(make_state(WEB), 0))
