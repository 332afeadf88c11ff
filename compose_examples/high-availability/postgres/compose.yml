# PostgreSQL on three nodes. Applications connect to postgresql://app:DB_PASSWORD@db/app.

# Updates and reboots wait until a member has caught up. After that, its check may fail for ten
# minutes before its container is replaced, as that would not help during a failover.
x-patient-check: &patient-check
  interval: 5s
  retries: 120
  start_period: 6h

x-members: &members
  replicas: 3
  placement: {max_replicas_per_node: 1}
  update_config: {delay: 15s}  # in which both other members find the new one

services:
  # HAProxy sends each connection to the member that is the primary.
  db:
    build: {context: ., target: haproxy}
    networks: [default, postgres]
    healthcheck:
      <<: *patient-check
      test: [CMD, curl, -fsS, "http://127.0.0.1:8000/health"]
    deploy:
      replicas: 2
      update_config: {order: start-first}

  # Patroni runs PostgreSQL, and promotes another member when the primary is lost.
  postgres:
    build: {context: ., target: postgres}
    hostname: "postgres-{{.Task.Slot}}"
    environment:
      PATRONI_NAME: "postgres-{{.Task.Slot}}"
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: "postgres-{{.Task.Slot}}:5432"
      PATRONI_RESTAPI_CONNECT_ADDRESS: "postgres-{{.Task.Slot}}:8008"
      PATRONI_SUPERUSER_PASSWORD: ${DB_ADMIN_PASSWORD:?run ./make-env}
      PATRONI_REPLICATION_PASSWORD: ${DB_ADMIN_PASSWORD:?run ./make-env}
      DB_PASSWORD: ${DB_PASSWORD:?run ./make-env}
    networks: [postgres]
    volumes: ["postgres:/data"]
    depends_on: [etcd]  # so that a drain stops etcd after the primary has handed over
    shm_size: 256m
    stop_grace_period: 1m
    healthcheck:
      <<: *patient-check
      test: [CMD, curl, -fsS, "http://127.0.0.1:8008/read-only-quorum"]
    deploy: *members

  # The members agree in etcd on who is the primary. It has no password, so it has its own network.
  etcd:
    build: {context: ., target: etcd}
    hostname: "etcd-{{.Task.Slot}}"
    environment:
      ETCD_NAME: "etcd-{{.Task.Slot}}"
      ETCD_DATA_DIR: /data
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://etcd-{{.Task.Slot}}:2380"
      ETCD_ADVERTISE_CLIENT_URLS: "http://etcd-{{.Task.Slot}}:2379"
      ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
      ETCD_AUTO_COMPACTION_RETENTION: 1h  # or its history grows until it refuses writes
    networks: [postgres]
    volumes: ["etcd:/data"]
    stop_grace_period: 30s
    healthcheck:
      <<: *patient-check
      test: [CMD, curl, -fsS, "http://127.0.0.1:2379/health"]
    deploy: *members

  # Replication repeats every mistake on all members, so this job writes a dump that is backed up.
  db-backup:
    build: {context: ., target: postgres}
    command: [sh, -ec, "pg_dump -Fc -f /dumps/unfinished; sync /dumps/unfinished; mv /dumps/unfinished /dumps/app.dump"]
    environment:
      PGHOST: db
      PGUSER: app
      PGPASSWORD: ${DB_PASSWORD:?run ./make-env}
    volumes: ["db-backup:/dumps"]
    restart: on-failure:3
    x-stack: {schedule: "@hourly", time_limit: 50m}

networks:
  postgres:

# A member must never go back to a backup of its own. It gets its data from the others.
volumes:
  postgres:
    name: "${COMPOSE_PROJECT_NAME}_postgres-{{.Task.Slot}}"
    x-stack: {backups: 0, offsite: false}
  etcd:
    name: "${COMPOSE_PROJECT_NAME}_etcd-{{.Task.Slot}}"
    x-stack: {backups: 0, offsite: false}
  db-backup:
    x-stack: {backups: 1, every: 15m}
