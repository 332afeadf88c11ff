"""Handles requests for the audit log, an extension of the API (docs/design/audit.md)."""

from itertools import islice
from typing import Any

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.hidden_digests import shown_entry
from cluster.api.convert.objects import rfc3339
from cluster.api.error_response import json_response
from cluster.api.query import read_number, read_timestamp
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.model.audit import COPYING, ENTERING, AuditedChange, AuditEntry

ROUTES = Routes()


@ROUTES.add("GET", "/stackyard/audit", dashboard="look", is_plain=True)
async def show_audit(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List entries of the audit log, the newest first; all without a `limit` or with 0."""
    since = read_timestamp("since", request.query.get("since")) or 0
    limit = read_number("limit", request.query.get("limit") or "0", "a number of entries")
    stack = request.query.get("stack", "")
    recent = (entry for entry in reversed(list(api.state.audit)) if entry.meta.created_at >= since)
    found = (entry for entry in recent if stack in ("", entry.stack))
    if not api.caller.sees_values:
        found = (shown_entry(entry) for entry in found)
    return json_response([_entry_json(entry) for entry in islice(found, limit or None)])


def _entry_json(entry: AuditEntry) -> dict[str, Any]:
    """Return an entry with all its members; those that do not apply are empty."""
    author = entry.author
    return {
        "ID": entry.id,
        "At": rfc3339(entry.meta.created_at),
        "Who": author.name,
        "Token": author.token_id,
        "Origin": author.origin,
        "Node": {"ID": author.node_id, "Hostname": entry.node},
        "Action": entry.action,
        "Stack": entry.stack,
        "Revision": entry.revision,
        "Changes": [
            {"Deed": _deed(entry, one), "Kind": one.kind, "Name": one.name, "Note": one.note}
            for one in entry.changes
        ],
        "LeftOut": entry.left_out,
        "Refusal": entry.refusal,
    }


def _deed(entry: AuditEntry, change: AuditedChange) -> str:
    """Return what was done; "entered" and "read" are not stored, but follow from the action."""
    if entry.action in ENTERING:
        return "entered"
    return "read" if entry.action in COPYING else change.deed
