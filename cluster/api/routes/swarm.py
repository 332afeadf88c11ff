"""Handles requests for the cluster as a whole, from its initialization to backup and restore."""

from typing import Final

from aiohttp import web
from msgspec.structs import replace

from cluster.api.context import RequestContext
from cluster.api.convert.cluster import swarm_json
from cluster.api.convert.objects import rfc3339
from cluster.api.error_response import Conflict, empty_response, json_response
from cluster.api.local_node import NOT_PART_OF_SWARM, already_in_swarm
from cluster.api.payloads import swarm
from cluster.api.query import lenient_flag, object_version, strict_flag
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.ca.authority import imported_root_ca, new_root_ca
from cluster.ca.chain import issuer_info
from cluster.ca.join_token import new_join_token
from cluster.ca.node_lock import new_unlock_key
from cluster.ca.root_rotation import begin
from cluster.commands.cluster import check_cluster_spec, the_cluster, update_cluster
from cluster.errors import InvalidArgument, Unavailable
from cluster.store.reached_release import reached_release
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import RESTORE_HEADER

ROUTES = Routes()
LARGEST_BACKUP: Final = 1 << 30


@ROUTES.add("GET", "/swarm", audit="read join tokens")
async def inspect(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show the cluster with its join tokens."""
    cluster = the_cluster(api.state)
    await api.record_read(api.action)
    shown = swarm_json(cluster, issuer_info(cluster.signing_root.cert_pem))
    # These are no members of Docker's; its clients pass over them.
    shown["StackyardNeeds"] = {"Format": cluster.stored_format, "Feature": cluster.format_reason}
    shown["StackyardRelease"] = reached_release(api.state)
    return json_response(shown)


@ROUTES.add("POST", "/swarm/init", audit="cluster init")
async def init(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Initialize a cluster with this node as its first manager."""
    wanted = replace(await request.decoded(swarm.decode_init, request.version), author=api.author)
    if api.node.info().local_state != "inactive" and not wanted.force_new_cluster:
        raise already_in_swarm()
    check_cluster_spec(wanted.spec)
    return json_response(await api.run_to_completion(api.node.init(wanted)))


@ROUTES.add("POST", "/swarm/join", audit=NOT_AUDITED)
async def join(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Join a cluster."""
    if api.node.info().local_state != "inactive":
        raise already_in_swarm()
    wanted = await request.decoded(swarm.decode_join)
    await api.run_to_completion(api.node.join(wanted))
    return empty_response()


@ROUTES.add("POST", "/swarm/leave", audit=NOT_AUDITED)
async def leave(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Leave the cluster; the response names the state that is kept, if any."""
    node = api.node.info()
    force = lenient_flag(request.query, "force")
    if node.local_state == "inactive":
        raise Unavailable(NOT_PART_OF_SWARM)
    if node.control_available and not force:
        raise Unavailable(api.node.manager().leave_warning())
    kept = await api.run_to_completion(api.node.leave(force=force))
    if kept is None:
        return empty_response()
    return json_response({"Kept": {"Folder": kept.directory, "Until": rfc3339(kept.until)}})


@ROUTES.add("POST", "/swarm/update", audit="cluster update")
async def update(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Update the cluster's settings; rotate its join tokens, unlock key and root CA."""
    store = api.store
    spec = await request.decoded(swarm.decode_cluster_spec)
    version = object_version(request.query, "swarm")
    rotates_unlock_key = strict_flag(request.query, "rotateManagerUnlockKey")
    root = the_cluster(store.view()).root_ca.cert_pem
    rotates_worker = strict_flag(request.query, "rotateWorkerToken")
    rotates_manager = strict_flag(request.query, "rotateManagerToken")
    worker_token = new_join_token(root) if rotates_worker else None
    manager_token = new_join_token(root) if rotates_manager else None
    root_ca = await request.decoded(swarm.decode_imported_root)
    now = api.clock.now()
    imported = (
        imported_root_ca(root_ca.signing_ca_cert, root_ca.signing_ca_key, now) if root_ca else None
    )

    def work(tx: Transaction) -> None:
        before = the_cluster(tx.state)
        update_cluster(
            tx,
            spec,
            version,
            new_worker_token=worker_token,
            new_manager_token=manager_token,
            new_unlock_key=new_unlock_key(),
            rotates_unlock_key=rotates_unlock_key,
        )
        fresh = imported
        if fresh is None and spec.ca_config.force_rotate != before.spec.ca_config.force_rotate:
            fresh = new_root_ca(now)
        if fresh is not None and fresh.cert_pem != before.signing_root.cert_pem:
            tx.update(begin(the_cluster(tx.state), fresh))

    await store.update(work)
    return empty_response()


@ROUTES.add("GET", "/swarm/unlockkey", audit="read unlock key")
async def unlock_key(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show the unlock key, which is empty unless managers are locked."""
    key = the_cluster(api.state).unlock_key
    if key:
        await api.record_read(api.action)
    return json_response({"UnlockKey": key})


@ROUTES.add("POST", "/swarm/unlock", audit=NOT_AUDITED)
async def unlock(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Unlock a manager with the key."""
    state = api.node.info().local_state
    if state == "inactive":
        raise Unavailable(NOT_PART_OF_SWARM)
    if state != "locked":
        raise Conflict("swarm is not locked")
    key = await request.decoded(swarm.decode_unlock)
    await api.run_to_completion(api.node.unlock(key))
    return empty_response()


@ROUTES.add("POST", "/stackyard/backup", audit="backup cluster create")
async def backup(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Send an encrypted backup of the cluster."""
    passphrase = await request.decoded(swarm.decode_backup)
    await api.node.ensure_current()
    the_cluster(api.state)
    await api.record_read(api.action)
    content = await api.node.backup(passphrase)
    return web.Response(body=content, content_type="application/octet-stream")


@ROUTES.add("POST", "/stackyard/restore", audit="backup cluster restore")
async def restore(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Restore the cluster from the backup in the body, with this node as its only manager."""
    if api.node.info().local_state != "inactive":
        raise already_in_swarm()
    wanted = swarm.decode_restore(request.http.headers.get(RESTORE_HEADER, ""))
    wanted = replace(wanted, author=api.author)
    content = bytearray()
    async for chunk in request.body_chunks():
        content += chunk
        if len(content) > LARGEST_BACKUP:
            raise InvalidArgument(f"the backup is larger than {LARGEST_BACKUP} bytes")
    return json_response(await api.run_to_completion(api.node.restore(wanted, bytes(content))))
