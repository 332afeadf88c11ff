services:
  a:
    image: x
    build: .
    command: theirs
    environment: [A=1, B=1]
    ports: ["80:80"]
    volumes: ["./theirs:/theirs"]
    secrets: [s]
    dns: 1.1.1.1
secrets: {s: {file: s.txt}}
