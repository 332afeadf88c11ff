# Has each key that a deployment applies, with a value that is not its default.
name: shop
include:
  - {path: part/compose.yaml, env_file: part.env, project_directory: part}
x-container: &container
  annotations: {note: kept, x-note: kept}
  blkio_config:
    weight: 300
    weight_device: [{path: /dev/sda, weight: 400}]
    device_read_bps: [{path: /dev/sda, rate: 1024}]
    device_read_iops: [{path: /dev/sda, rate: 11}]
    device_write_bps: [{path: /dev/sda, rate: 2048}]
    device_write_iops: [{path: /dev/sda, rate: 12}]
  cap_add: [CAP_NET_ADMIN]
  cap_drop: [CAP_MKNOD]
  cgroup: private
  cgroup_parent: shop.slice
  command: [serve, "5$$"]
  cpu_count: 2
  cpu_percent: 50
  cpu_rt_period: 1000000
  cpu_rt_runtime: 1000
  cpu_shares: 512
  cpus: 0.5
  cpuset: "0-1"
  device_cgroup_rules: ["c 1:3 r"]
  devices: [{source: /dev/fuse, target: /dev/other, permissions: rw}]
  dns: [10.0.0.53]
  dns_opt: [use-vc]
  dns_search: [example.test]
  domainname: example.test
  entrypoint: [/start]
  env_file: [{path: web.env, format: raw, required: false}]
  environment: {PRICE: "5$$", x-flag: "on"}
  extra_hosts: ["other=10.0.0.9"]
  gpus: [{driver: nvidia, count: 1, capabilities: [gpu], options: {mode: fast}}]
  group_add: [audio]
  hostname: counter
  image: "web:1"
  init: true
  ipc: shareable
  label_file: [web.labels]
  labels: {team: sales, x-team: sales}
  logging: {driver: local, options: {max-size: 1m}}
  mac_address: "02:42:ac:11:00:02"
  mem_limit: 64m
  mem_swappiness: 10
  memswap_limit: 128m
  oom_kill_disable: true
  oom_score_adj: 5
  pid: host
  pids_limit: 70
  privileged: true
  read_only: true
  runtime: runsc
  security_opt: [no-new-privileges]
  shm_size: 32m
  stop_grace_period: 1m30s
  stop_signal: SIGINT
  storage_opt: {size: 1G}
  sysctls: {net.core.somaxconn: "128"}
  tmpfs: ["/run/web:exec"]
  ulimits: {nofile: {soft: 10, hard: 20}}
  user: "7"
  userns_mode: host
  volumes: [{type: volume, source: data, target: /data}]
  working_dir: /srv
x-others: &others # these exclude some of the above
  image: "web:1"
  cpu_period: 50000
  cpu_quota: 25000
  gpus: [{device_ids: [GPU-1], capabilities: [gpu]}]
  uts: host
x-task: &task
  configs: [{source: text, target: /etc/text, uid: "7", gid: "8", mode: 0440}]
  depends_on: {db: {condition: service_healthy, required: false, restart: true}}
  extends: {file: base.yaml, service: base}
  healthcheck:
    {test: [CMD, check], interval: 5s, timeout: 2s, retries: 4, start_period: 1m, start_interval: 1s}
  mem_reservation: 32m
  platform: linux/amd64
  profiles: [live]
  pull_policy: always
  secrets: [{source: file, target: /run/secrets/word, uid: "7", gid: "8", mode: 0400}]
  stdin_open: true
  tty: true
x-hook: &hook
  {command: [tell], user: "9", privileged: true, working_dir: /tmp, environment: {x-when: now}}
x-update: &update
  {parallelism: 2, delay: 1s, failure_action: continue, monitor: 9s, max_failure_ratio: 0.25, order: stop-first}
services:
  web:
    <<: [*container, *task]
    container_name: web
    links: ["db:database"]
    networks:
      front:
        aliases: [www]
        driver_opts: {com.docker.network.endpoint.sysctls: net.ipv4.conf.IFNAME.forwarding=1}
        ipv4_address: 10.5.0.2
        ipv6_address: "fd00:5::2"
    ports: [{name: http, target: 80, published: "8080", host_ip: 127.0.0.1, protocol: udp, mode: host}]
    post_start: [*hook]
    pre_stop: [*hook]
    restart: "on-failure:3"
  db:
    image: "db:1"
    healthcheck: {test: [CMD, ready]}
    networks: {front: , six: , outer: , older: }
    secrets: [variable, command, outer, older]
    configs: [file, variable, outer, older]
    volumes:
      - {type: volume, source: rows, target: /a, read_only: true, volume: {nocopy: true, subpath: a, labels: {kind: rows}}}
      - {type: volume, source: files, target: /b}
      - {type: volume, source: outer, target: /c}
      - {type: volume, source: older, target: /d}
      - {type: bind, source: /srv/e, target: /e, consistency: cached, bind: {propagation: rslave, recursive: disabled, selinux: z}}
      - {type: tmpfs, target: /f, tmpfs: {size: 1024, mode: 448}}
    deploy:
      labels: {owner: sales, x-owner: sales}
      endpoint_mode: dnsrr
      placement:
        {constraints: [node.role == manager], preferences: [{spread: node.labels.zone}], max_replicas_per_node: 2}
      resources:
        limits: {cpus: "0.25", memory: 64m, pids: 7}
        reservations:
          cpus: "0.1"
          memory: 32m
          generic_resources: [{discrete_resource_spec: {kind: fpga, value: 2}}]
      restart_policy: {condition: on-failure, delay: 2s, max_attempts: 5, window: 1m}
      update_config: *update
      rollback_config: *update
  steps:
    image: "other:1"
    pre_start: [{<<: *container, per_replica: true}, *others]
  many:
    <<: *others
    scale: 3
    healthcheck: {disable: true}
  trainers:
    image: "web:1"
    deploy:
      replicas: 2
      resources:
        reservations:
          devices:
            - {driver: nvidia, count: 1, capabilities: [gpu], options: {mode: fast}}
            - {device_ids: [GPU-2], capabilities: [gpu]}
  agent: {image: "web:1", network_mode: host, deploy: {mode: global}}
jobs:
  report:
    <<: [*container, *task]
    healthcheck: {test: [CMD, check]}
    networks: {front: }
    ports: [{target: 81, published: "8081"}]
    triggers:
      manual: true
      schedule: [{cron: "0 3 * * *", timezone: Europe/Berlin, concurrency: forbid, missed_fires: one}]
  reset: {<<: *others, network_mode: none, triggers: {manual: true}}
networks:
  front:
    name: front
    driver: bridge
    attachable: true
    internal: true
    enable_ipv6: true
    labels: {zone: front, x-zone: front}
    driver_opts: {com.docker.network.driver.mtu: "1300"}
    ipam:
      driver: default
      options: {kind: plain}
      config:
        - {subnet: 10.5.0.0/24, ip_range: 10.5.0.128/25, gateway: 10.5.0.254, aux_addresses: {printer: 10.5.0.130}}
        - {subnet: "fd00:5::/64"}
  six: {enable_ipv4: false, enable_ipv6: true}
  outer: {external: true}
  older: {external: {name: older}}
volumes:
  data:
  rows:
  files: {name: files, driver: local, driver_opts: {type: nfs, device: ":/files"}, labels: {x-kind: files}}
  outer: {external: true}
  older: {external: {name: older}}
secrets:
  file: {file: web.env, name: word, labels: {kind: word}, template_driver: golang}
  variable: {environment: WORD}
  command: {x-command: [echo, word]}
  outer: {external: true}
  older: {external: {name: older}}
configs:
  text: {content: be kind, name: text, labels: {kind: motto}, template_driver: golang}
  file: {file: web.env}
  variable: {environment: WORD}
  outer: {external: true}
  older: {external: {name: older}}
