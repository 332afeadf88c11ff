"""Declares the metrics that every node serves: of itself, its engine and its networks."""

from typing import Final

from cluster.metrics.page import counter, gauge, histogram

BUILD_INFO: Final = gauge("stackyard_build_info", "Always 1; the release of stackd.", "version")
NODE_META: Final = gauge(
    "node_meta",
    "Always 1; the names of this node, to join other metrics with.",
    "node_id",
    "node_name",
    "container_label_com_docker_swarm_node_id",
)
NODE_INFO: Final = gauge(
    "swarm_node_info", "Always 1; the IDs of cluster and node.", "swarm_id", "node_id"
)
NODE_MANAGER: Final = gauge("swarm_node_manager", "Whether this node is a manager.")
NODE_CONNECTED: Final = gauge(
    "stackyard_node_connected", "Whether this node has a session with the leader."
)
CERTIFICATE_EXPIRY: Final = gauge(
    "stackyard_certificate_expiry_timestamp_seconds",
    "When a certificate expires: of the node, the cluster's CA (root), or --tlscert (api).",
    "certificate",
)
PROCESS_CPU: Final = counter("process_cpu_seconds_total", "CPU time that stackd has used.")
PROCESS_MEMORY: Final = gauge("process_resident_memory_bytes", "Memory that stackd has in use.")
PROCESS_START: Final = gauge("process_start_time_seconds", "When stackd started.")
PROCESS_FILES: Final = gauge("process_open_fds", "Files that stackd has open.")
PROCESS_MAX_FILES: Final = gauge("process_max_fds", "Files that stackd may open.")
LOOP_DELAY: Final = histogram(
    "stackyard_event_loop_delay_seconds",
    "How late the event loop of stackd or stack-netd has run a timer, four times a second.",
    "process",
)
LOOP_BUSY: Final = histogram(
    "stackyard_event_loop_busy_seconds",
    "The part of each delay for which the loop was computing, and not waiting for the machine.",
    "process",
)

ENGINE_UP: Final = gauge("stackyard_engine_up", "Whether the local engine responds.")
ENGINE_INFO: Final = gauge(
    "engine_daemon_engine_info",
    "Always 1; the labels describe Docker.",
    "version",
    "commit",
    "architecture",
    "graphdriver",
    "kernel",
    "os",
    "os_type",
    "os_version",
    "daemon_id",
)
ENGINE_CPUS: Final = gauge("engine_daemon_engine_cpus_cpus", "CPUs that the engine's host has.")
ENGINE_MEMORY: Final = gauge(
    "engine_daemon_engine_memory_bytes", "Memory that the engine's host has."
)
ENGINE_CONTAINERS: Final = gauge(
    "engine_daemon_container_states_containers",
    "All containers on this host by state, including standalone ones.",
    "state",
)
ENGINE_IMAGES: Final = gauge("stackyard_engine_images", "Images of the local engine.")

NETD_UP: Final = gauge("stackyard_netd_up", "Whether the node's stack-netd responds.")
NETWORK_SENT: Final = counter(
    "stackyard_network_sent_bytes_total",
    "Bytes that this node's containers have sent into a network.",
    "network",
)
NETWORK_RECEIVED: Final = counter(
    "stackyard_network_received_bytes_total",
    "Bytes that this node's containers have received from a network.",
    "network",
)
TUNNEL_SENT: Final = counter(
    "stackyard_network_tunnel_sent_bytes_total",
    "Bytes sent to other nodes over a network.",
    "network",
)
TUNNEL_RECEIVED: Final = counter(
    "stackyard_network_tunnel_received_bytes_total",
    "Bytes received from other nodes over a network.",
    "network",
)
FORGED_PACKETS: Final = counter(
    "stackyard_network_forged_packets_total",
    "Packets dropped because of a wrong source address.",
    "network",
)
REFUSED_PACKETS: Final = counter(
    "stackyard_refused_tunnel_packets_total",
    "Packets to the tunnels' port dropped because they came from outside the cluster.",
)
DNS_QUERIES: Final = counter("stackyard_dns_queries_total", "DNS queries in a network.", "network")
DNS_UNKNOWN: Final = counter(
    "stackyard_dns_unknown_names_total", "DNS queries for unknown names.", "network"
)
DNS_FAILED: Final = counter(
    "stackyard_dns_failures_total", "DNS queries that failed at an external resolver.", "network"
)
PORT_CONNECTIONS: Final = counter(
    "stackyard_published_port_connections_total",
    "Connections to a published port of this node.",
    "port",
)
