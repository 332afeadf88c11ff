services:
  web:
    image: stackyard/nextjs:1  # does not set HOSTNAME, so the server listens on the container's name
    command: node server.js
    restart: always
    environment:
      RELEASE: "1"
    ports:
      - "3000:3000"
  peer:
    image: stackyard/test:1
