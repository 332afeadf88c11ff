"""Stores this node's networks on disk, so that `node_network` has them after a restart.

They are the managers' last view of the networks, and the engine's networks and endpoints. The
engine sends these to a driver only once, so they are on disk before it gets a response. With the
view on disk a restart needs no manager.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from cluster.errors import FatalStorageError, NotFound
from cluster.model.networks.network_view import NetworkView, NodeView
from cluster.network.engine_endpoint import EngineEndpoint
from cluster.runtime.log import log
from cluster.system.durable_files import make_directory, write_atomically

FILE: Final = "network.json"


class StoredState(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The stored state; `engine_networks` maps the engine's IDs of networks to the cluster's.

    `retained` are networks that are only kept for containers that have not left. `is_partial` is
    set while the engine may have networks and endpoints of this driver that are missing here: then
    nothing may be removed as orphaned.
    """

    view: NodeView | None = None
    engine_networks: Mapping[str, str] = {}
    endpoints: Mapping[str, EngineEndpoint] = {}
    retained: tuple[str, ...] = ()
    is_partial: bool = False

    def network(self, network_id: str) -> NetworkView:
        """Return a network of the view, or raise `NotFound`."""
        for network in self.view.all_networks if self.view else ():
            if network.id == network_id:
                return network
        raise NotFound(f"network {network_id} is not on this node")

    def joined_by_network(self) -> dict[str, dict[str, EngineEndpoint]]:
        """Return the endpoints that have a link, by the ID of their network and their own."""
        joined: dict[str, dict[str, EngineEndpoint]] = {}
        for endpoint_id, endpoint in self.endpoints.items():
            if endpoint.is_joined:
                joined.setdefault(endpoint.network_id, {})[endpoint_id] = endpoint
        return joined


def load(directory: Path) -> StoredState:
    """Read the state; without a file, or with a damaged one, it is empty and partial.

    The engine and the node's agent then provide again what the file held.

    Raises:
        FatalStorageError: the file cannot be read.
    """
    path = directory / FILE
    try:
        return msgspec.json.decode(path.read_bytes(), type=StoredState)
    except FileNotFoundError:
        return StoredState(is_partial=True)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        log.warning("rebuilding a damaged file", path=str(path), error=str(error))
        return StoredState(is_partial=True)
    except OSError as error:
        raise FatalStorageError(
            f"{path}: {error}; move it away to start without it: running containers stay connected,"
            " and their networks are read again from the engine and the node's agent"
        ) from error


def save(directory: Path, state: StoredState) -> None:
    """Write the state atomically and durably.

    Raises:
        FatalStorageError: it cannot be written.
    """
    make_directory(directory)
    write_atomically(directory / FILE, [msgspec.json.encode(state)])
