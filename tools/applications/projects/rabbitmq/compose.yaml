services:
  mq:
    image: stackyard/rabbitmq:1
    restart: always
    ports:
      - "5672"
    volumes:
      - data:/var/lib/rabbitmq
    healthcheck:
      test: rabbitmq-diagnostics -q check_port_connectivity
      interval: 30s
      timeout: 60s
      retries: 5

volumes:
  data:
    x-stack: {backups: 1}
