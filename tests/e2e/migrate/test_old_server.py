"""A site moves from Compose into a cluster on its old server, and outlives that server.

The project is written as tutorials write it: named volumes, and four relative mounts without `:ro`.
"""

import json
from collections.abc import Iterator
from dataclasses import replace

import pytest

from tools.lab.cluster import MANAGER, WORKERS, Cluster, three_hosts, wait_for
from tools.lab.programs import tool
from tools.workloads.checkouts import Checkout, printed_commands
from tools.workloads.deploying_machines import laptop, manager
from tools.workloads.real_databases import PASSWORD, POSTGRES_IMAGE, REDIS_IMAGE

OLD_SERVER = 3
PORT = 8087

COMPOSE = f"""
x-app: &app
  build: .
  restart: always
  environment: {{DATABASE: "host=db user=app password={PASSWORD}"}}
  depends_on: [db, redis]
services:
  db:
    image: {POSTGRES_IMAGE}
    restart: always
    environment: {{POSTGRES_USER: app, POSTGRES_DB: app, POSTGRES_PASSWORD: {PASSWORD}}}
    volumes:
      - postgres_data:/var/lib/postgresql/data
      - ./db/init.sql:/docker-entrypoint-initdb.d/init.sql
  redis:
    image: {REDIS_IMAGE}
    restart: always
    command: redis-server --appendonly yes --protected-mode no
    volumes: ["./data/redis:/data"]
  web:
    <<: *app
    command: python3 /app/program.py web
    volumes: ["static_files:/static", "uploads:/uploads", "./data/exports:/exports"]
  worker:
    <<: *app
    command: python3 /app/program.py worker
    volumes: ["uploads:/uploads", "./data/exports:/exports"]
  nginx:
    image: stackyard/notes-nginx:1
    restart: always
    ports: ["{PORT}:80"]
    volumes:
      - ./nginx.conf:/etc/nginx/conf.d/default.conf
      - static_files:/srv/static
      - uploads:/srv/uploads
    depends_on: [web]
volumes: {{postgres_data: {{}}, static_files: {{}}, uploads: {{}}}}
"""
NGINX = """
server {
    listen 80;
    root /srv;
    location /api { proxy_pass http://web:8000; }
    location /edition { return 200 %s; }
}
"""
# A word that is posted becomes a row and an upload. The worker exports it, and notes that in Redis.
PROGRAM = """
import contextlib, http.server, json, os, pathlib, signal, sys, time
import psycopg2, redis

queue = redis.Redis("redis", decode_responses=True)

def ask(statement, *values):
    with contextlib.closing(psycopg2.connect(os.environ["DATABASE"])) as db, db, db.cursor() as rows:
        rows.execute(statement, values)
        return [word for (word,) in rows]

class Site(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        word = self.rfile.read(int(self.headers["Content-Length"])).decode()
        ask("insert into words values (%s) returning word", word)
        pathlib.Path("/uploads", word).write_text(word)
        queue.rpush("waiting", word)
        self.do_GET()

    def do_GET(self):
        stores = {
            "rows": ask("select word from words"),
            "uploads": os.listdir("/uploads"),
            "exports": os.listdir("/exports"),
            "redis": queue.smembers("exported"),
        }
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({name: sorted(one) for name, one in stores.items()}).encode())

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
if sys.argv[1] == "web":
    pathlib.Path("/static/site.css").write_text("body {}")
    http.server.HTTPServer(("", 8000), Site).serve_forever()
while True:
    with contextlib.suppress(redis.ConnectionError):
        _, word = queue.blpop("waiting")
        pathlib.Path("/exports", word).write_text(word)
        queue.sadd("exported", word)
    time.sleep(0.2)
"""
FILES = {
    "compose.yaml": COMPOSE,
    "nginx.conf": NGINX % "first",
    "db/init.sql": "create table words (word text);",
    "Dockerfile": "FROM stackyard/python:1\nCOPY program.py /app/program.py\n",
    "program.py": PROGRAM,
    ".gitignore": "/data/\n",
    ".dockerignore": "data\n.git\n",
}
# What the compose file calls each volume that containers write to.
DATA = {
    "mysite_postgres_data",
    "mysite_static_files",
    "mysite_uploads",
    "mysite_dir-data--redis",
    "mysite_dir-data--exports",
}


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """Three managers, as `stack node add` makes them."""
    with three_hosts("old-server", "10.77.0.0/24", "newest,20.10") as made:
        made.restore()
        made.load_images("guestbook")
        made.stack("node", "promote", *(f"h{host}" for host in WORKERS))
        wait_for("the old server to manage", lambda: made.api("GET", "/nodes", host=OLD_SERVER))
        yield made


class Visitor:
    """Posts words, and expects all of them in all places where the site keeps data."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._words: list[str] = []

    def get(self, host: int, path: str) -> str:
        return wait_for(path, lambda: self._cluster.http(host, PORT, path))

    def visit(self, host: int, word: str) -> None:
        assert json.loads(self.get(host, "/api")) == self._expected()
        self._cluster.http(host, PORT, "/api", word)
        self._words.append(word)
        wait_for("the worker", lambda: json.loads(self.get(host, "/api")) == self._expected())
        assert self.get(host, f"/uploads/{self._words[0]}") == self._words[0]
        assert self.get(host, "/static/site.css") == "body {}"

    def _expected(self) -> dict[str, list[str]]:
        return {store: sorted(self._words) for store in ("rows", "uploads", "exports", "redis")}


def follow_the_status(project: Checkout) -> None:
    """Type the restores that the status advises, looking at it again after each."""

    def advice() -> list[str]:
        return printed_commands(project.type("stack status", code=None), "restore")

    commands = wait_for("the status to advise a restore", advice, pause_s=2)
    typed: set[str] = set()
    while untried := [one for one in commands if one not in typed]:
        project.type(f"{untried[0]} --yes")
        typed.add(untried[0])
        commands = advice()


def test_the_site_returns_with_its_data_when_the_old_server_dies(cluster: Cluster) -> None:
    visitor = Visitor(cluster)
    compose = f"env -u DOCKER_HOST DOCKER_BUILDKIT=0 {tool('compose')}/cli-plugins/docker-compose"
    with manager(cluster, OLD_SERVER) as server, laptop(cluster) as own_machine:
        project = Checkout(server, "mysite")
        project.write(FILES)
        project.commit()
        project.type(f"{compose} up -d")
        visitor.visit(OLD_SERVER, "composed")

        checked = project.type("stack check")
        assert f"h{OLD_SERVER}" in checked, "it describes the deployment from this machine"
        project.type(f"{compose} down")
        project.deploy("--build")
        visitor.visit(MANAGER, "moved")
        assert (project.directory / "data/exports/moved").exists(), "it is taken over in place"

        wait_for(
            "the default to cover all data, and none of the project's own files",
            lambda: {row["Volume"] for row in cluster.rows("backup", "ls")} == DATA,
            pause_s=1,
        )
        granted = project.type("stack token create ci --stack mysite --remote -c compose.yaml")
        assert "host-binds" not in granted
        [token] = (word for word in granted.split() if word.startswith("stk_"))
        visitor.visit(MANAGER, "backed-up")
        project.type(f"stack backup run {' '.join(sorted(DATA))}")
        assert project.findings() == []

        builder = {"STACK_BUILD_HOST": own_machine.variables["STACK_BUILD_HOST"]}
        runner = replace(own_machine, variables={"STACK_TOKEN": token, **builder})
        at_home, pipeline = Checkout(own_machine, "mysite"), Checkout(runner, "mysite", "runner")
        for other in (at_home, pipeline):
            other.type(f"git clone -q {project.directory} .")

        cluster.lab.poweroff(OLD_SERVER)
        cluster.wait_for_node(OLD_SERVER, "down")
        follow_the_status(at_home)
        at_home.type("stack wait mysite")
        visitor.visit(MANAGER, "restored")

        databases = cluster.container_ids("mysite_db") | cluster.container_ids("mysite_redis")
        pipeline.write({"nginx.conf": NGINX % "second"})
        pipeline.commit()
        pipeline.deploy("--strict")
        assert visitor.get(MANAGER, "/edition") == "second"
        assert databases <= cluster.container_ids()
        visitor.visit(MANAGER, "edited")
