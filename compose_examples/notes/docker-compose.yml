services:
  proxy:
    image: nginx:1.27-alpine
    container_name: notes-proxy
    restart: unless-stopped
    ports:
      - "${HTTP_PORT:-80}:80"
    volumes:
      - ./nginx/default.conf:/etc/nginx/conf.d/default.conf:ro
      - ./static:/usr/share/nginx/html:ro
      - ./uploads:/srv/uploads:ro
    depends_on:
      - app

  app:
    build: ./app
    container_name: notes-app
    restart: unless-stopped
    environment:
      DATABASE_URL: postgresql://${POSTGRES_USER}:${POSTGRES_PASSWORD}@db/${POSTGRES_DB}
      TITLE: ${TITLE}
    volumes:
      - ./uploads:/uploads
    depends_on:
      db:
        condition: service_healthy

  db:
    image: postgres:15
    container_name: notes-db
    restart: unless-stopped
    environment:
      - POSTGRES_USER
      - POSTGRES_PASSWORD
      - POSTGRES_DB
    volumes:
      - ./data:/var/lib/postgresql/data
      - ./initdb:/docker-entrypoint-initdb.d:ro
    healthcheck:
      test: ["CMD-SHELL", "pg_isready -h localhost -U $$POSTGRES_USER"]
      interval: 2s
      retries: 30
