# A site as tutorials write it. The images stand in for the official ones, and have their VOLUME
# lines: Redis keeps its data in an anonymous volume.
x-app: &app
  build: .
  restart: always
  environment:
    DATABASE_PASSWORD: ${DATABASE_PASSWORD}
  volumes:
    - uploads:/uploads
    - ./data:/data

services:
  db:
    image: stackyard/notes-postgres:1
    restart: always
    environment:
      POSTGRES_USER: shop
      POSTGRES_DB: shop
      POSTGRES_PASSWORD: ${DATABASE_PASSWORD}
    volumes:
      - postgres_data:/var/lib/postgresql/data
    healthcheck:
      test: [CMD, pg_isready, -h, 127.0.0.1, -U, shop]
      interval: 5s
      retries: 60

  redis:
    image: stackyard/official-redis:1
    restart: unless-stopped
    command: redis-server --appendonly yes --protected-mode no

  web:
    <<: *app
    command: sh -c "python3 -m django migrate --run-syncdb && exec gunicorn -b :8000 shop.wsgi"
    depends_on:
      db:
        condition: service_healthy
      redis:
        condition: service_started

  worker:
    <<: *app
    command: python3 -m shop.worker
    depends_on: [redis]

  nginx:
    image: stackyard/notes-nginx:1
    restart: always
    ports:
      - "80:80"
    volumes:
      - ./nginx.conf:/etc/nginx/conf.d/default.conf
      - uploads:/srv/uploads
    depends_on: [web]

volumes:
  postgres_data:
  uploads:
