# The constraints put one backend on the node of nginx, and one on another. Compose ignores them.
services:
  nginx:
    image: stackyard/notes-nginx:1
    restart: always
    depends_on: [app, api]
    ports:
      - "8080:80"
    volumes:
      - ./default.conf:/etc/nginx/conf.d/default.conf:ro
    deploy: {placement: {constraints: [node.hostname == h2]}}
  app:
    image: stackyard/hello:1
    hostname: backend
    restart: always
    deploy: {placement: {constraints: [node.hostname == h3]}}
  api:
    image: stackyard/hello:1
    hostname: api
    restart: always
    deploy: {placement: {constraints: [node.hostname == h2]}}
