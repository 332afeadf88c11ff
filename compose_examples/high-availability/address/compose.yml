# Keeps a DNS record pointed at a living node. The only replica claims the record when it starts, and
# the cluster starts it on another node when its own is lost or drained. Behind a load balancer you
# do not need this part.

services:
  address:
    build: .
    environment:
      NODE: "{{.Node.Hostname}}"
      STACK: ${COMPOSE_PROJECT_NAME}
      ADDRESS_OWNER: ${ADDRESS_OWNER:?the stack that moves the address, so that no preview does}
      ADDRESS_TARGETS: ${ADDRESS_TARGETS:?the address of each node, as in h1=203.0.113.1 h2=203.0.113.2}
      DNS_NAME: ${DNS_NAME:?the name of the site, such as www.example.com}
      DNS_ZONE: ${DNS_ZONE:?its zone, such as example.com}
      DNS_SERVER: ${DNS_SERVER:?the name server that takes updates}
      DNS_KEY: ${DNS_KEY:?the key for updates, as in hmac-sha256:NAME SECRET}
      DNS_TTL: ${DNS_TTL:-5}
    healthcheck:
      test: [CMD, sh, /usr/local/lib/hold-address, check]
      interval: 10s
      start_period: 30s
    stop_grace_period: ${DNS_TTL:-5}s
    deploy:
      update_config: {order: start-first}
