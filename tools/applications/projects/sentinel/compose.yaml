x-sentinel: &sentinel
  image: stackyard/official-redis:1
  depends_on: [primary, replica]
  command:
    - sh
    - -ec
    - |
      address=$$(python3 -c 'import socket; print(socket.gethostbyname("primary"))')
      cat >/tmp/sentinel.conf <<END
      sentinel monitor shop $$address 6379 2
      sentinel down-after-milliseconds shop 5000
      sentinel failover-timeout shop 10000
      END
      exec redis-server /tmp/sentinel.conf --sentinel

# The official image is built without the protected mode, and Debian's program has it.
services:
  primary:
    image: stackyard/official-redis:1
    command: redis-server --protected-mode no
  replica:
    image: stackyard/official-redis:1
    command: redis-server --protected-mode no --replicaof primary 6379
    depends_on: [primary]
  sentinel1: *sentinel
  sentinel2: *sentinel
  sentinel3: *sentinel
