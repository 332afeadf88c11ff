x-member: &member
  image: stackyard/etcd:1
  restart: always
  environment:
    ETCD_DATA_DIR: /etcd-data
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 10s
    retries: 10

services:
  etcd1:
    <<: *member
    command: etcd --name etcd1 --initial-advertise-peer-urls http://etcd1:2380 --advertise-client-urls http://etcd1:2379
    volumes: ["data1:/etcd-data"]
  etcd2:
    <<: *member
    command: etcd --name etcd2 --initial-advertise-peer-urls http://etcd2:2380 --advertise-client-urls http://etcd2:2379
    volumes: ["data2:/etcd-data"]
    depends_on: [etcd1]
  etcd3:
    <<: *member
    command: etcd --name etcd3 --initial-advertise-peer-urls http://etcd3:2380 --advertise-client-urls http://etcd3:2379
    volumes: ["data3:/etcd-data"]
    depends_on: [etcd1]

volumes:
  data1: {x-stack: {backups: 1}}
  data2: {x-stack: {backups: 1}}
  data3: {x-stack: {backups: 1}}
