# h1 is an ordinary host of the lab, and h2 is the real server.
x-busybox: &busybox
  image: stackyard/small:1
  init: true
x-web: &web
  <<: *busybox
  command: [sh, -c, "cp -r /site /www; seq 160000 >/www/large; exec httpd -f -h /www"]
  volumes: ["./site:/site:ro"]
  secrets: [password]

services:
  web-h1:
    <<: *web
    ports: ["8081:80"]
    deploy: {placement: {constraints: [node.hostname == h1]}}
  web-h2:
    <<: *web
    ports: ["8082:80"]
    deploy: {placement: {constraints: [node.hostname == h2]}}
  # It has no port, so it reaches the outside through the engine's bridge. /pause delays its end.
  mailer:
    <<: *busybox
    command:
      - sh
      - -c
      - |
        echo 0 >/pause
        trap 'sleep $$(cat /pause); echo "ended after $$(cat /pause) s"; exit' TERM
        echo "started in boot $$(cat /proc/sys/kernel/random/boot_id)"
        sleep 1000000 & wait
    stop_grace_period: 10m
    deploy:
      placement: {constraints: [node.hostname == h2]}
      resources: {limits: {memory: 64M}}
  # Like MySQL with `user:`, it keeps changing its own file in a sticky directory of root.
  db:
    <<: *busybox
    user: "999"
    command: [sh, -c, "while sleep 0.5; do echo change >>/tmp/journal; done"]
    volumes: ["data:/tmp"]
    deploy: {placement: {constraints: [node.labels.db == allowed]}}

volumes:
  data:
    x-stack: {backups: 1, every: 24h}
secrets:
  password: {file: ./password}
