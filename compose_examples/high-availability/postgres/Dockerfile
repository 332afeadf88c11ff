FROM debian:13-slim AS etcd
RUN apt-get update \
    && apt-get install -y --no-install-recommends curl etcd-client etcd-server \
    && rm -rf /var/lib/apt/lists/* \
    && install -d -o 999 -m 700 /data
COPY start-etcd /usr/local/bin/
USER 999
CMD ["sh", "/usr/local/bin/start-etcd"]

FROM debian:13-slim AS haproxy
RUN apt-get update \
    && apt-get install -y --no-install-recommends curl haproxy \
    && rm -rf /var/lib/apt/lists/*
COPY haproxy.cfg /etc/haproxy/
USER haproxy
STOPSIGNAL SIGUSR1
CMD ["haproxy", "-W", "-db", "-f", "/etc/haproxy/haproxy.cfg"]

FROM debian:13-slim AS postgres
# The user has a fixed number, so that a later build still owns the files in the volumes.
RUN useradd --system --uid 999 --user-group --home-dir /var/lib/postgresql postgres \
    && install -d -o postgres -m 700 /data /dumps \
    && mkdir /etc/postgresql-common \
    && echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends curl patroni postgresql-17 python3-etcd \
    && rm -rf /var/lib/apt/lists/*
COPY patroni.conf create-app.sql /etc/patroni/
ENV PATH=/usr/lib/postgresql/17/bin:$PATH LANG=C.UTF-8 PATRONICTL_CONFIG_FILE=/etc/patroni/patroni.conf
USER postgres
CMD ["patroni", "/etc/patroni/patroni.conf"]
