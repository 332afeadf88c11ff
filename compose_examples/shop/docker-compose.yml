# Three web servers, and a PostgreSQL database that the cluster backs up to another node by default.

services:
  web:
    image: stackyard/python:1
    command: python3 /app/web.py
    volumes: ["./app:/app:ro"]
    environment:
      RELEASE: ${RELEASE:-1}
      DATABASE_URL: postgresql://postgres:only-for-the-lab@db/postgres
    ports: ["8090:8000"]
    healthcheck:
      test: wget -qO- http://127.0.0.1:8000/health
      interval: 2s
      start_period: 30s
    deploy:
      replicas: 3
      update_config: {order: start-first}

  db:
    image: stackyard/postgres:1
    environment:
      POSTGRES_PASSWORD: only-for-the-lab
    volumes: ["data:/var/lib/postgresql"]
    healthcheck:
      test: /usr/lib/postgresql/*/bin/pg_isready -h 127.0.0.1
      interval: 2s
    deploy:
      placement:
        # The tour cuts the power of the database's host, and its cluster has only one manager.
        constraints: [node.role==worker]

volumes:
  data:
