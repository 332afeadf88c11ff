services:
  mosquitto:
    image: stackyard/mosquitto:1
    restart: unless-stopped
    volumes:
      - ./config:/mosquitto/config
      - data:/mosquitto/data
    healthcheck:
      test: mosquitto_sub -h mosquitto -t '$$SYS/broker/version' -C 1 -W 5
      interval: 10s
      retries: 5

volumes:
  data:
    x-stack: {backups: 1}
