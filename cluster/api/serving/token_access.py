"""Checks that a deploy token may use the object that a request names.

`routing` says whether a token may send a request at all. Here the name in its path is checked, so
that the error says what the token may not use. Two further checks are in
`token_scope`: what part of the state a handler sees, and which changes are committed.
"""

import re
from collections.abc import Callable, Mapping
from typing import Final

from cluster.api.context import RequestContext
from cluster.api.query import lenient_flag
from cluster.api.request import ApiRequest
from cluster.commands.access.name_owners import OtherStacks
from cluster.commands.access.token_scope import denied
from cluster.commands.lookup import find_file, find_network, find_service, find_task
from cluster.errors import NotFound
from cluster.model.token import DeployToken
from cluster.store.state import ClusterState
from stack.engine_api.well_known import PREDEFINED_NETWORKS

_FINDERS: Final[Mapping[str, Callable[[ClusterState, str], object]]] = {
    "services": find_service,
    "tasks": find_task,
    "networks": find_network,
    "secrets": lambda state, text: find_file(state, "secret", text),
    "configs": lambda state, text: find_file(state, "config", text),
}

_ID: Final = re.compile(r"[0-9a-z]{25}|[0-9a-z]{12}")
"""An ID, whole or as lists show it."""


def check_target(token: DeployToken, api: RequestContext, request: ApiRequest) -> None:
    """Check that a token may use the object that a request's path names.

    A name that cannot belong to the token's stacks is refused whether it exists or not.

    Raises:
        PermissionDenied: it may not.
        NotFound: there is no such object.
    """
    state = api.state
    kind = request.path.removeprefix("/stackyard").split("/")[1]
    if "name" in request.parameters and kind == "volumes":
        volume = request.parameter("name")
        others = OtherStacks(api.node.replica().view(), token)
        # A dry run tries the fills of a preview that does not exist yet.
        is_trial = request.path.endswith("/fill") and lenient_flag(request.query, "try")
        if not (others.may_become_own(volume) if is_trial else others.is_own_volume(volume)):
            raise denied(token, f"use volume {volume}")
    elif "name" in request.parameters:
        stack = request.parameter("name")
        if not token.covers(stack):
            raise denied(token, f"use stack {stack}")
    elif "id" in request.parameters and kind in _FINDERS:
        text = request.parameter("id")
        if kind == "networks" and text in PREDEFINED_NETWORKS:
            return
        try:
            _FINDERS[kind](state, text)
        except NotFound:
            if not _ID.fullmatch(text) and not token.covers_name(text):
                raise denied(token, f"use {kind.removesuffix('s')} {text}") from None
            raise
