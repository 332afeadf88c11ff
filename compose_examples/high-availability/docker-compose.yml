name: site

include:
  - postgres/compose.yml
  - uploads/compose.yml
  - address/compose.yml

services:
  web:
    build: ./app
    ports: ["8087:8000"]
    environment:
      # The time limits end a request whose server has lost power.
      DATABASE_URL: postgresql://app:${DB_PASSWORD:?}@db/app?connect_timeout=3&tcp_user_timeout=5000&keepalives_idle=2&keepalives_interval=1
      AWS_ENDPOINT_URL: http://garage:3900
      AWS_DEFAULT_REGION: garage
      AWS_ACCESS_KEY_ID: ${S3_KEY_ID:?}
      AWS_SECRET_ACCESS_KEY: ${S3_SECRET:?}
    # The check leaves out the database, so that a failover does not restart the application.
    healthcheck:
      test: [CMD, curl, -fsS, "http://127.0.0.1:8000/health"]
      interval: 10s
      start_period: 1m
    depends_on:
      migrate: {condition: service_completed_successfully}
      garage: {condition: service_healthy}
    deploy:
      replicas: 3
      update_config: {order: start-first}

  migrate:
    build: ./app
    command: [flask, --app, gallery, migrate]
    environment:
      DATABASE_URL: postgresql://app:${DB_PASSWORD:?}@db/app
    depends_on:
      db: {condition: service_healthy}
    restart: on-failure:5
