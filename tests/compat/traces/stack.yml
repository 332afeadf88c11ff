# The stack of the recorded commands; stack2.yml and stackc.yml are made of it.
version: "3.9"
services:
  web:
    image: busybox:latest
    command: ["sh", "-c", "while true; do echo hello $$HOSTNAME; sleep 1; done"]
    environment: {A: "1"}
    volumes: ["data:/data"]
    healthcheck: {test: ["CMD", "true"], interval: 5s}
    secrets: [sec1]
    configs: [{source: cfg1, target: /etc/cfg1}]
    networks: {front: {aliases: [www]}}
    ports: [{target: 80, published: 18080, protocol: tcp, mode: host}]
    deploy:
      endpoint_mode: dnsrr
      replicas: 2
      labels: {l: "1"}
      resources:
        limits: {cpus: "0.5", memory: 50M, pids: 100}
        reservations: {memory: 10M}
      restart_policy: {condition: any, delay: 2s, max_attempts: 3}
      placement:
        constraints: [node.role == manager]
        preferences: [{spread: node.labels.zone}]
        max_replicas_per_node: 4
      update_config: {parallelism: 1, delay: 1s, failure_action: rollback, order: stop-first}
      rollback_config: {parallelism: 1}
  g:
    image: busybox:latest
    command: ["sleep", "1000"]
    deploy: {mode: global, endpoint_mode: dnsrr}
networks: {front: {attachable: true}}
# The recording had one name for both replicas, which is refused beside a port of the host.
volumes: {data: {name: "{{.Service.Name}}-{{.Task.Slot}}"}}
secrets: {sec1: {file: conf.txt}}
configs: {cfg1: {file: conf.txt}}
