services:
  prometheus:
    image: stackyard/prometheus:1
    restart: unless-stopped
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --web.enable-remote-write-receiver
    ports:
      - "9090"
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml
      - data:/prometheus
    healthcheck:
      test: wget -q -O /dev/null http://prometheus:9090/-/ready
      interval: 10s
      retries: 5

volumes:
  data:
    x-stack: {backups: 1}
