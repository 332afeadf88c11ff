"""Handles the steps by which ``stack cluster renew`` replaces the expired certificate of a node.

`cluster.ca.readmission` has the rules, and explains provisional certificates. Only the step that
records a certificate needs a leader. No private key is sent or received.
"""

from typing import Any

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.nodes import node_json
from cluster.api.error_response import empty_response, json_response
from cluster.api.local_node import LocalManager
from cluster.api.payloads.decoding import decode_body
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.ca.credentials import Issued
from cluster.ca.readmission import Application, provisional, readmit
from cluster.model.nodes.certificate_expiry import recorded_expiry
from cluster.model.spec_struct import SpecStruct
from cluster.model.units import SECOND_NS, Timestamp
from cluster.runtime.clock import SystemClock
from cluster.runtime.log import log
from cluster.store.audit_log import record_readmission
from cluster.store.transaction import Transaction

ROUTES = Routes()

_HOST_CLOCK = SystemClock()
"""TLS judges certificates by this clock, whatever the cluster's time is."""


class _Grant(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A new certificate as PEM, with the root to trust; a provisional one comes without a root."""

    certificate: str = ""
    root: str = ""


@ROUTES.add("POST", "/stackyard/certificate/inspect", audit=NOT_AUDITED)
async def inspect(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show whether this node's certificate has expired, and on a manager the nodes it knows."""
    info = api.node.info()
    now = _HOST_CLOCK.now()
    shown: dict[str, Any] = {
        "NodeID": info.node_id,
        "Time": now // SECOND_NS,
        "IsLocked": info.local_state == "locked",
        "IsConnected": info.is_connected,
        "Problem": info.error,
    }
    if info.expiry and info.local_state != "locked":
        application = api.node.certificate().application()
        shown["Application"] = {
            "Certificate": application.certificate,
            "Request": application.request,
        }
    if info.control_available:
        shown["HasLeader"] = api.node.leader_id() is not None
        shown |= _own_copy(api.node.manager(), now)
    return json_response(shown)


@ROUTES.add("POST", "/stackyard/certificate/provisional", audit=NOT_AUDITED)
async def sign_provisional(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Sign a certificate for an hour, with which a manager can take part in an election."""
    state = api.node.manager().last_known_state()
    application = await request.decoded(decode_body, Application)
    issued = provisional(state, application, _HOST_CLOCK.now())
    log.info("provisional certificate signed", node=issued.node_id, by=api.author.name)
    return json_response({"Certificate": issued.certificate_pem})


@ROUTES.add("POST", "/stackyard/certificate/issue", audit="cluster renew")
async def issue(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Issue a certificate to a member in place of its expired one."""
    store = api.store
    author = api.author
    application = await request.decoded(decode_body, Application)

    def work(tx: Transaction) -> Issued:
        issued = readmit(tx, application)
        record_readmission(tx, author, api.action, issued.node_id)
        return issued

    issued = await store.update(work)
    return json_response({"Certificate": issued.certificate_pem, "Root": issued.root_ca_pem})


@ROUTES.add("POST", "/stackyard/certificate/install", audit=NOT_AUDITED)
async def install(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Replace this node's certificate, if it has expired."""
    grant = await request.decoded(decode_body, _Grant)
    own = api.node.certificate()
    if grant.root:
        await api.run_to_completion(own.replace_expired(grant.certificate, grant.root))
    else:
        own.use_provisional(grant.certificate)
    return empty_response()


def _own_copy(manager: LocalManager, now: Timestamp) -> dict[str, Any]:
    """Return the nodes in a manager's copy of the state, and how new that copy is."""
    state = manager.last_known_state()
    nodes = []
    for node in state.nodes:
        shown = node_json(node, is_leader=False)
        shown["Description"] = {"Hostname": node.hostname}
        shown["IsCertificateExpired"] = bool(recorded_expiry(node, now))
        shown["HasLeft"] = node.status.has_left
        status = node.manager_status
        shown["IsVoter"] = status is not None and manager.is_voter(status.raft_id)
        nodes.append(shown)
    generation = state.cluster.generation if state.cluster else 0
    return {"Generation": generation, "Revision": state.revision, "Nodes": nodes}
