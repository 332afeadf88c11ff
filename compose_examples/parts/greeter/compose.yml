# A project of its own, included by ../docker-compose.yml: its paths and its .env are those of this directory.

services:
  greeter:
    image: stackyard/hello:1
    environment:
      GREETING: ${GREETER_TEXT}
    ports:
      - {target: 8080, published: 8085, mode: host}
    healthcheck:
      test: ["CMD", "python3", "-c", "import urllib.request as u; u.urlopen('http://127.0.0.1:8080/healthz')"]
      interval: 5s
