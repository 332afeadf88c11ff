"""What the engine has told the network driver about a container; `stored_state` keeps it."""

import msgspec


class EnginePort(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A port of a container; with `published_port` 0 any port may be published."""

    protocol: str
    published_port: int
    target_port: int
    host_ip: str = ""


class EngineEndpoint(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A container's endpoint in a network, as the engine described it.

    `ports` are those to publish for the container, whichever of its networks the engine sent them
    with. `sandbox` is the same for all endpoints of a container, once it has joined. `mac` is the
    hardware address from the engine, "" if it chose none. `interface` is the name of the interface
    in the container, "" for the engine's choice. `task_id` is "" for a plain container, and for
    one of a release before 0.7.0.
    """

    engine_network: str
    network_id: str
    address: str
    prefix: int
    is_gateway: bool = False
    sandbox: str = ""
    mac: str = ""
    interface: str = ""
    ports: tuple[EnginePort, ...] = ()
    address6: str = ""  # with prefix length
    is_dead_end: bool = False
    task_id: str = ""
    ingress_address: str = ""  # which this network's router translates; see `link_plan`
    ingress_address6: str = ""

    @property
    def is_joined(self) -> bool:
        """Whether the container has a link."""
        return bool(self.sandbox)
