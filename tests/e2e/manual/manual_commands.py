"""The commands of the manual that the tests type, with what each must print."""

from tests.support.typed_commands import DEPLOY_GUIDE, INSTALL, INSTALL_GUIDE, README, Typed

AUTOLOCK = "docs/reference/autolock.md"
BACKUP = "docs/reference/offsite-backups.md"
CERTIFICATES = "docs/reference/certificates.md"
LOGS = "docs/reference/logs.md"
MANAGERS = "docs/reference/managers.md"
MONITORING = "docs/reference/monitoring.md"
NETWORKING = "docs/reference/networking.md"
OPERATIONS = "docs/reference/maintenance.md"
WHEN_IT_BREAKS = "docs/guide/when-it-breaks.md"

DEPLOY = "stack deploy -c docker-compose.yml shop"
JOIN = "stack cluster join --token SWMTKN-1-... ADDRESS:2377"
INIT = "stack cluster init --advertise-addr ADDRESS"

FIRST_STACK = (Typed(README, 1, DEPLOY),)
THREE_NODES = (
    Typed(INSTALL, 1, INIT),
    Typed(INSTALL, 1, "stack cluster token worker"),
    Typed(INSTALL, 2, JOIN),
    Typed(INSTALL, 3, JOIN),
    Typed(INSTALL_GUIDE, 1, "stack node ls"),
    Typed(INSTALL_GUIDE, 1, "stack cluster doctor"),
)
LOOKS = (
    Typed(MONITORING, 1, "curl --unix-socket /run/stackyard/stackd.sock http://stackd/metrics"),
    Typed(MONITORING, 1, "stack top --by node"),
    Typed(MONITORING, 1, "stack top --sort memory shop"),
    Typed(
        LOGS,
        1,
        'stack logs --grep "connection refused" --since 2026-01-31T02:00:00 '
        "--until 2026-01-31T03:00:00 shop",
    ),
    Typed(LOGS, 1, "stack cluster logs limit --max-age 14d --max-size 4g"),
    Typed(LOGS, 1, "stack cluster logs rm shop"),
    Typed(WHEN_IT_BREAKS, 1, "stack ps shop"),
    Typed(WHEN_IT_BREAKS, 1, "stack logs --since 1h shop"),
    Typed(WHEN_IT_BREAKS, 1, "stack history shop"),
    Typed(OPERATIONS, 1, "docker ps -a --filter label=com.stackyard.cluster"),
    Typed(
        NETWORKING,
        1,
        "docker -H unix:///run/stackyard/stackd.sock network create --driver overlay --attachable yard",
    ),
    Typed(
        NETWORKING,
        1,
        "docker -H unix:///run/stackyard/stackd.sock run --network yard --name box IMAGE",
    ),
)
AUTHORITY = (
    Typed(CERTIFICATES, 1, "stack cluster ca --cert-expiry 720h"),
    Typed(CERTIFICATES, 1, "stack cluster ca --rotate"),
    Typed(CERTIFICATES, 1, "stack cluster ca --rotate --ca-cert root.pem --ca-key root.key"),
)
COPY = (Typed(BACKUP, 1, "stack backup cluster create /backup/cluster-$(date +%F).backup"),)
RESTORE = (
    Typed(
        BACKUP,
        3,
        "stack backup cluster restore /backup/cluster-2026-11-25.backup --advertise-addr ADDRESS",
    ),
)
OVER_TCP = (
    Typed(
        INSTALL,
        1,
        "stackd install --host tcp://ADDRESS:2376 --tlscacert ca.pem --tlscert server-cert.pem "
        "--tlskey server-key.pem",
    ),
    Typed(
        INSTALL,
        2,
        "DOCKER_HOST=tcp://ADDRESS:2376 DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH=~/.docker "
        "stack node ls",
    ),
)
ROLES = (
    Typed(MANAGERS, 1, "stack node promote worker-1"),
    Typed(MANAGERS, 1, "stack node demote manager-2"),
)
NO_MAJORITY = (Typed(MANAGERS, 1, "stack cluster init --force-new-cluster"),)
SHUT_OUT = (Typed(CERTIFICATES, 1, "stack node rm --force NODE"),)
MAINTENANCE = (
    Typed(OPERATIONS, 1, "stack node drain --wait worker-2"),
    Typed(OPERATIONS, 1, "stack node update --availability active worker-2"),
    Typed(OPERATIONS, 1, "stack node rebalance"),
)
WORKER_LEAVES = (
    Typed(OPERATIONS, 3, "stack cluster leave"),
    Typed(OPERATIONS, 1, "stack node rm worker-2"),
)
LOCK = (
    Typed(AUTOLOCK, 1, "stack cluster init --autolock"),
    Typed(AUTOLOCK, 1, "stack cluster lock on"),
    Typed(AUTOLOCK, 1, "stack cluster unlock-key"),
)
UNLOCK = (
    Typed(AUTOLOCK, 1, "stack cluster unlock"),
    Typed(AUTOLOCK, 1, "stack cluster unlock-key --rotate"),
    Typed(AUTOLOCK, 1, "stack cluster lock off"),
)
NO_NETWORKS = (
    Typed(
        NETWORKING,
        3,
        'for n in $(ls /run/netns | grep -e ^stknet- -e ^stkwire); do ip netns delete "$n"; done',
    ),
    Typed(NETWORKING, 3, "nft delete table ip stackyard"),
    Typed(NETWORKING, 3, "nft delete table inet stackyard"),
)

VISIT = Typed(DEPLOY_GUIDE, 1, "curl http://ADDRESS_OF_H2:8080")
STEP_DEPLOY = (
    Typed(DEPLOY_GUIDE, 1, "stack check"),
    Typed(DEPLOY_GUIDE, 1, "stack deploy --build"),
)
STEP_EVERYDAY = (
    Typed(DEPLOY_GUIDE, 1, "stack status"),
    Typed(DEPLOY_GUIDE, 1, "stack ps"),
    Typed(DEPLOY_GUIDE, 1, "stack logs --tail 20 web"),
    Typed(DEPLOY_GUIDE, 1, "stack exec db ls"),
)

TYPED = (
    *(*FIRST_STACK, *THREE_NODES, *LOOKS, *AUTHORITY, *COPY, *RESTORE, *OVER_TCP, *ROLES),
    *(
        *NO_MAJORITY,
        *SHUT_OUT,
        *MAINTENANCE,
        *WORKER_LEAVES,
        *LOCK,
        *UNLOCK,
        *NO_NETWORKS,
    ),
    *(*STEP_DEPLOY, VISIT, *STEP_EVERYDAY),
)
"""All that these tests type; tests/architecture compares it with the documents."""
