services:
  app:
    image: stackyard/sqlite-notes:1
    restart: always
    volumes:
      - {type: bind, source: ./db.sqlite3, target: /app/db.sqlite3, x-stack: {backups: 1}}
    healthcheck:
      test: wget -q -O /dev/null http://app:8000/
      interval: 10s
      retries: 5
