include: [a.yml]
services:
  a:
    user:
    command:
    environment: {A: }
  b:
volumes: {data: }
