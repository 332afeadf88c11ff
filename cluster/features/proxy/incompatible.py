"""Refuses changes of domains while the reverse proxy is incompatible; pure.

A restore, or an installation over an old state, can bring back a proxy that was configured for
another version of the leader's files. It would misread them, so `leader` sends it nothing, and a
new password would not apply. Only requests of clients are checked, so the cluster can still roll a
failed update back. Removals are allowed too.

A proxy of 0.3.0 had all keys, also those of the accounts. After a break-in on its node, remove the
proxy and the secrets ``stackyard-entry.*``, and start it again.
"""

from cluster.errors import FailedPrecondition
from cluster.model.services.service import Service, ServiceSpec
from cluster.rules.extensions import PLACE
from cluster.store.change import Created, Updated
from cluster.store.proxy import has_incompatible_proxy, is_incompatible, is_proxy, mounted_secrets
from cluster.store.state import ClusterState, Leaving, Writer
from stack.engine_api.extensions import HttpRoute, routes_of
from stack.engine_api.proxy import INCOMPATIBLE, REPLACE_PROXY, UP_AGAIN


def check_request(tx: Writer) -> None:
    """Check all services that a client's request has changed.

    Raises:
        FailedPrecondition: a domain changes while the proxy is incompatible, or the request would
            make the proxy incompatible.
    """
    if not has_incompatible_proxy(tx.state):
        return
    for change in tx.changes:
        if isinstance(change, Created | Updated) and isinstance(change.item, Service):
            _check(tx.state, change.item)


def check_deployed(state: ClusterState, spec: ServiceSpec, leaving: Leaving) -> None:
    """Check a service at the end of a deployment, so that a dry run finds the refusal too.

    The cluster's own rollbacks do not say who is `leaving`, and so pass.
    """
    if leaving is None or not has_incompatible_proxy(state):
        return
    if service := state.service_by_name(spec.name):
        _check(state, service)


def _check(state: ClusterState, service: Service) -> None:
    """Compare a service with its previous spec, if the open transaction has given it a new one."""
    if service.spec_version != state.revision + 1:
        return
    spec = service.spec
    previous = service.previous_spec
    if is_proxy(spec) and is_incompatible(spec.task_template):
        if previous is None or not is_incompatible(previous.task_template):
            raise FailedPrecondition(f"with this change {INCOMPATIBLE}: {UP_AGAIN}")
    elif _served(state, spec) != _served(state, previous):
        text = f"the domains of {spec.name} cannot change, as {INCOMPATIBLE}: {REPLACE_PROXY}"
        raise FailedPrecondition(text).at(f"{PLACE}.http").naming_no_others()


def _served(state: ClusterState, spec: ServiceSpec | None) -> dict[HttpRoute, bytes]:
    """Return the routes of a spec, each with its logins."""
    if spec is None:
        return {}
    secrets = mounted_secrets(state, spec)
    return {route: secrets.get(route.password, b"") for route in routes_of(spec.labels)}
