# Traefik finds services by their labels. It asks the stackd of the manager that it runs on.

services:
  proxy:
    image: traefik:v3.7
    command:
      - --providers.swarm.endpoint=unix:///run/stackyard/stackd.sock
      - --providers.swarm.network=traefik
      - --providers.swarm.exposedByDefault=false
      - --entryPoints.web.address=:80
      - --entryPoints.web.http.redirections.entryPoint.to=secure
      - --entryPoints.secure.address=:443
      - --entryPoints.secure.http.tls=true
      - --global.checkNewVersion=false
    ports: ["80:80", "443:443"]
    volumes:
      - /run/stackyard:/run/stackyard:ro # the directory: the socket is new after each start of stackd
    networks: [traefik]
    deploy:
      placement:
        constraints: [node.role == manager]

  web:
    image: stackyard/hello:1
    networks: [traefik]
    deploy:
      replicas: 3
      labels: # those of the service; Traefik does not read those of containers
        traefik.enable: "true"
        traefik.http.routers.web.rule: Host(`${DOMAIN:-localhost}`)
        traefik.http.services.web.loadbalancer.server.port: "8080"
        traefik.swarm.lbswarm: "true" # the virtual address, which follows updates at once

networks:
  traefik:
    name: traefik # other stacks join it with "external: true"
