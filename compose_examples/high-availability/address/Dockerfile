FROM debian:13-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends knot-dnsutils \
    && rm -rf /var/lib/apt/lists/*
COPY hold-address provider.sh /usr/local/lib/
USER nobody
CMD ["sh", "/usr/local/lib/hold-address"]
