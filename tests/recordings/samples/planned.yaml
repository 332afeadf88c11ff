services:
  web:
    image: stackyard/hello:1
    command: [sleep, "100000"]
    ports: ["8099:80"]
    volumes: ["data:/data"]
volumes:
  data:
