"""Holds the settings of connections between nodes: TLS server names, gRPC options and limits.

`cluster.rpc.server` uses the server's options, `cluster.rpc.channel` the client's.
"""

from typing import Final

MANAGER_SERVER_NAME: Final = "swarm-manager"
"""The TLS server name of managers, which their certificates contain."""

URGENT_SERVER_NAME: Final = MANAGER_SERVER_NAME.upper()
"""The same name in upper case, which managers send to be served before other nodes. It still
matches the certificates, since that comparison ignores case."""

JOIN_SERVER_NAME: Final = "join.stackyard"
"""The TLS server name that joining nodes use, which have no certificate yet."""

HEARTBEAT_SERVER_NAME: Final = "heartbeat.stackyard"
"""The TLS server name of connections for heartbeats only."""

CLOCK_KEY: Final = "stackyard-clock"
"""The metadata of a call that holds the caller's wall clock, in nanoseconds since 1970."""

KEEPALIVE_INTERVAL_MS: Final = 5000
KEEPALIVE_TIMEOUT_MS: Final = 5000
"""Pings detect dead connections; heartbeats detect a dead manager sooner."""

SERVER_KEEPALIVE_MS: Final = 60_000
"""Heartbeats show which nodes are alive; pings to thousands of nodes cost CPU."""

MAX_MESSAGE_BYTES: Final = 64 * 1024 * 1024
"""A node's full set of tasks is one message, of about 1 kB for each task; so is a log entry."""

WINDOW_BYTES: Final = 2 << 20
"""The bytes that one stream may have in flight: 20 MB/s at a round-trip time of 100 ms."""

MAX_WAITING_CALLS: Final = 32_768
LONGEST_WAIT_S: Final = 60
"""The limits of each `cluster.rpc.call_queue`."""

Options = tuple[tuple[str, int | str], ...]
"""Arguments of gRPC for a server or a channel."""

COMMON_OPTIONS: Final[Options] = (
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    # Otherwise gRPC measures the link for its window, with pings that double the traffic of idle
    # nodes.
    ("grpc.http2.bdp_probe", 0),
    ("grpc.http2.lookahead_bytes", WINDOW_BYTES),
    ("grpc.enable_channelz", 0),  # statistics that nothing reads
)

SERVER_OPTIONS: Final[Options] = (
    *COMMON_OPTIONS,
    ("grpc.keepalive_time_ms", SERVER_KEEPALIVE_MS),
    ("grpc.keepalive_timeout_ms", SERVER_KEEPALIVE_MS // 2),
    # otherwise the server takes the clients' keepalive pings for an attack
    ("grpc.http2.min_ping_interval_without_data_ms", KEEPALIVE_INTERVAL_MS // 2),
    ("grpc.http2.max_ping_strikes", 0),
    ("grpc.server_handshake_timeout_ms", 20_000),  # nodes wait no longer
    # By default gRPC cancels calls once 1,000 wait, or after 30 s. A returning node makes several.
    ("grpc.server.max_pending_requests", MAX_WAITING_CALLS),
    ("grpc.server.max_pending_requests_hard_limit", MAX_WAITING_CALLS),
    ("grpc.server_max_unrequested_time_in_server", LONGEST_WAIT_S),
)

CROWDED_SERVER_OPTIONS: Final[Options] = (*SERVER_OPTIONS, ("grpc.tsi.max_frame_size", 2048))
"""For many nodes: each connection keeps a buffer for one TLS record, by default of 16 KiB."""

CHANNEL_OPTIONS: Final[Options] = (
    *COMMON_OPTIONS,
    ("grpc.keepalive_time_ms", KEEPALIVE_INTERVAL_MS),
    ("grpc.keepalive_timeout_ms", KEEPALIVE_TIMEOUT_MS),
    ("grpc.http2.ping_timeout_ms", KEEPALIVE_TIMEOUT_MS),  # gRPC's default is a minute
    ("grpc.ssl_target_name_override", MANAGER_SERVER_NAME),
    # short, since Raft's members wait for a manager that is just starting
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 2000),  # despite its name the timeout of one attempt
    ("grpc.max_reconnect_backoff_ms", 400),
    ("grpc.use_local_subchannel_pool", 1),  # a new channel must not inherit another's back-off
    ("grpc.enable_retries", 0),
    ("grpc.enable_http_proxy", 0),  # nodes connect directly
)

MANAGER_OPTIONS: Final[Options] = tuple(
    {**dict(CHANNEL_OPTIONS), "grpc.ssl_target_name_override": URGENT_SERVER_NAME}.items()
)

RAFT_OPTIONS: Final[Options] = tuple(
    {**dict(MANAGER_OPTIONS), "grpc.min_reconnect_backoff_ms": 10_000}.items()
)
"""For Raft's messages: `cluster.replication.member_link` decides how long a handshake may take."""

SESSION_OPTIONS: Final[Options] = (
    *(option for option in CHANNEL_OPTIONS if not option[0].endswith("_ms")),
    ("grpc.initial_reconnect_backoff_ms", 5000),  # the session decides when to try again
    ("grpc.max_reconnect_backoff_ms", 5000),
    # Heartbeats detect a dead manager. If thousands of nodes reconnected whenever a busy manager is
    # slow to answer pings or handshakes, it could not respond to any of them.
    ("grpc.keepalive_time_ms", 30_000),
    ("grpc.keepalive_timeout_ms", 30_000),
    ("grpc.http2.ping_timeout_ms", 30_000),
    ("grpc.min_reconnect_backoff_ms", 20_000),
)
"""For a node's session and its lines, whose calls have timeouts at one of their ends."""
