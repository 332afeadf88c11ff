"""A project with the real PostgreSQL, and two writers that have no network of the project."""

import shlex

from tools.lab.cluster import wait_for
from tools.workloads.compose_server import OLD_SERVER, ComposeProject, Servers
from tools.workloads.real_databases import PASSWORD, PGDATA, POSTGRES_IMAGE, PSQL, TABLE

_FILE = f"""
x-writer: &writer
  image: {POSTGRES_IMAGE}
  init: true
  restart: always
  entrypoint: [sleep, infinity]
  volumes: ["files:{PGDATA}"]
services:
  db:
    image: {POSTGRES_IMAGE}
    restart: always
    environment: {{POSTGRES_USER: app, POSTGRES_DB: app, POSTGRES_PASSWORD: {PASSWORD}}}
    volumes: ["rows:{PGDATA}"]
  offline: {{<<: *writer, network_mode: none}}
  on-host: {{<<: *writer, network_mode: host}}
volumes: {{rows: {{}}, files: {{}}}}
"""


class Ledger(ComposeProject):
    """The project, under Compose or after its migration."""

    def __init__(self, servers: Servers) -> None:
        """Have Compose start it."""
        super().__init__(servers, "ledger")
        servers.load_images("django")
        self.write({"compose.yaml": _FILE})
        self.run("docker compose up -d")

    def add_rows(self, count: int) -> int:
        """Add rows to the database, wherever it runs, and return how many it has."""
        wait_for("PostgreSQL to serve", lambda: self._sql("select 1"))
        insert = f"insert into items select from generate_series(1, {count});"
        return int(self._sql(f"{TABLE} {insert} select count(*) from items"))

    def _sql(self, statements: str) -> str:
        tasks = ((host, one["Id"]) for service, host, one in self.tasks() if service == "db")
        host, container = next(tasks, (OLD_SERVER, "ledger-db-1"))
        command = shlex.quote(f"{PSQL} -c {shlex.quote(statements)}")
        return self.servers.run(f"docker exec {container} sh -c {command} || true", host)
