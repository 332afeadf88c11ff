include: [sub/a.yml]
services:
  a:
    environment: {B: 2}
    ports: ["81:81", "80:80"]
    volumes: ["./mine:/mine"]
    secrets: [s]
    command: own
    dns: 2.2.2.2
