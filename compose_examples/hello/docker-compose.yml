# Three replicas of a small web server, one on each of three hosts: a host port can be taken only once.
# There is no `name:`, so that the stock `docker stack deploy` takes this file too; the directory names it.

services:
  web:
    image: stackyard/hello:1
    environment:
      GREETING: ${GREETING:-Hello}
    ports:
      - target: 8080
        published: 8080
        protocol: tcp
        mode: host
    deploy:
      replicas: 3
      restart_policy:
        condition: any
        delay: 1s
      resources:
        limits:
          memory: 64M
        reservations:
          memory: 16M
