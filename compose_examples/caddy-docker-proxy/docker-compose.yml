# caddy-docker-proxy finds services by their labels. It asks the stackd of the manager that it runs on.

services:
  proxy:
    image: lucaslorentz/caddy-docker-proxy:2.10
    environment:
      DOCKER_HOST: unix:///run/stackyard/stackd.sock
      CADDY_INGRESS_NETWORKS: caddy
      CADDY_DOCKER_PROXY_SERVICE_TASKS: "false" # the virtual address, which follows updates at once
    ports: ["80:80", "443:443"]
    volumes:
      - /run/stackyard:/run/stackyard:ro # the directory: the socket is new after each start of stackd
      - certificates:/data
    networks: [caddy]
    deploy:
      placement:
        constraints: [node.role == manager]

  web:
    image: stackyard/hello:1
    networks: [caddy]
    deploy:
      replicas: 3
      labels: # those of the service; of containers it sees only those on its own node
        caddy: ${DOMAIN:-localhost}
        caddy.reverse_proxy: "{{upstreams 8080}}"

networks:
  caddy:
    name: caddy # other stacks join it with "external: true"

volumes:
  certificates:
