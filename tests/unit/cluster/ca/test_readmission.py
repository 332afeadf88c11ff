"""Who gets a certificate in place of an expired one."""

import pytest
from msgspec.structs import replace

from cluster.ca.authority import Authority, new_key_and_request, new_root_ca, request_for
from cluster.ca.chain import digest_of
from cluster.ca.credentials import NodeCredentials
from cluster.ca.identity import expiry_of
from cluster.ca.readmission import (
    PROVISIONAL_NS,
    Application,
    check_successor,
    provisional,
    readmit,
)
from cluster.ca.revocation import revoke_manager_certificates
from cluster.ca.root_expiry import root_findings
from cluster.errors import FailedPrecondition, InvalidArgument, PermissionDenied
from cluster.model.ids import NodeId
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.transaction import Transaction
from tools.support.new_cluster import new_cluster

DAY_NS = 86_400 * SECOND_NS


class Paused:
    """A cluster of one manager, a month after its certificate has expired."""

    def __init__(self) -> None:
        _, self.old, state = new_cluster(2377)
        assert state.cluster is not None
        self.cluster = state.cluster
        [self.node] = state.nodes
        self.now = Timestamp(self.old.identity.not_after + 30 * DAY_NS)
        self.tx = Transaction(state, self.now)
        self.application = Application(
            node=self.node.id,
            certificate=self.old.certificate_pem,
            request=request_for(self.old.key_pem),
        )

    def readmitted(self) -> NodeCredentials:
        return readmit(self.tx, self.application).with_key(self.old.key_pem)

    def assert_refused(self, application: Application) -> None:
        with pytest.raises(PermissionDenied):
            readmit(self.tx, application)
        with pytest.raises(PermissionDenied):
            provisional(self.tx.state, application, self.now)


@pytest.fixture
def paused() -> Paused:
    return Paused()


def test_a_member_gets_a_valid_certificate_that_is_recorded(paused: Paused) -> None:
    fresh = paused.readmitted()
    check_successor(fresh, paused.old, paused.now)
    [node] = paused.tx.state.nodes
    assert node.certificates[0].digest == digest_of(fresh.certificate_pem)


def test_a_provisional_certificate_lasts_an_hour(paused: Paused) -> None:
    issued = provisional(paused.tx.state, paused.application, paused.now)
    assert expiry_of(issued.certificate_pem) == paused.now + PROVISIONAL_NS


def test_a_removed_node_is_refused_without_a_record_of_its_removal(paused: Paused) -> None:
    paused.tx.delete(paused.node)
    paused.assert_refused(paused.application)


def test_a_certificate_without_its_key_is_refused(paused: Paused) -> None:
    paused.assert_refused(replace(paused.application, request=new_key_and_request()[1]))


def test_a_node_does_not_get_the_certificate_of_another(paused: Paused) -> None:
    paused.tx.create(replace(paused.node, id=NodeId("other"), certificates=(), manager_status=None))
    paused.assert_refused(replace(paused.application, node="other"))


def test_of_a_replaced_root_only_recorded_certificates_count(paused: Paused) -> None:
    unrecorded = Authority(paused.cluster.root_ca).sign(
        paused.application.request,
        node_id=paused.node.id,
        role="manager",
        cluster_id=paused.cluster.id,
        validity_ns=DAY_NS,
        now=paused.now,
    )
    root = new_root_ca(paused.now)
    paused.tx.update(replace(paused.cluster, root_ca=root))
    paused.assert_refused(replace(paused.application, certificate=unrecorded))
    assert paused.readmitted().root_ca_pem == root.cert_pem


def test_a_demoted_manager_returns_as_a_worker_and_does_not_vote(paused: Paused) -> None:
    paused.tx.update(replace(paused.node, role="worker"))
    with pytest.raises(PermissionDenied, match="not a manager"):
        provisional(paused.tx.state, paused.application, paused.now)
    assert paused.readmitted().identity.role == "worker"


def test_a_revoked_certificate_earns_no_provisional_one(paused: Paused) -> None:
    paused.tx.update(revoke_manager_certificates(paused.cluster, paused.node, paused.now))
    with pytest.raises(PermissionDenied, match="not a manager"):
        provisional(paused.tx.state, paused.application, paused.now)


@pytest.mark.parametrize("member", ["certificate", "request"])
def test_an_unreadable_application_is_refused(paused: Paused, member: str) -> None:
    with pytest.raises(InvalidArgument):
        readmit(paused.tx, replace(paused.application, **{member: "text"}))


def test_a_node_refuses_a_certificate_that_it_cannot_use(paused: Paused) -> None:
    fresh = paused.readmitted()
    foreign = Paused().readmitted()
    for wrong in (
        foreign,
        replace(fresh, root_ca_pem=foreign.root_ca_pem),
        replace(fresh, certificate_pem="text"),
    ):
        with pytest.raises(InvalidArgument):
            check_successor(wrong, paused.old, paused.now)
    with pytest.raises(FailedPrecondition, match="check the clocks"):
        check_successor(fresh, paused.old, Timestamp(paused.now - DAY_NS))


def test_the_end_of_the_root_is_announced_and_then_named(paused: Paused) -> None:
    ends = expiry_of(paused.cluster.root_ca.cert_pem)
    assert not root_findings(paused.cluster, Timestamp(ends - 91 * DAY_NS))
    [warning] = root_findings(paused.cluster, Timestamp(ends - 89 * DAY_NS))
    assert "stack cluster ca --rotate" in warning.remedy
    with pytest.raises(FailedPrecondition, match="root certificate expired"):
        provisional(paused.tx.state, paused.application, Timestamp(ends + DAY_NS))
