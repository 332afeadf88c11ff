"""Three projects of a `compose_server`, of which one is a plain nginx in front of the others.

The stall is the kiosk of `shops` without its port. The notes depend on their host name and on
SQLite's log, and have a path with a login. Two projects declare their common network as their own,
and nginx also reads a volume of the stall.
"""

import json

import yaml

from tools.lab.cluster import wait_for
from tools.support.small_image import SMALL, busybox_archive
from tools.workloads.compose_server import LOGIN, ComposeProject, Servers
from tools.workloads.shops import KIOSK_FILES, Kiosk, Site
from tools.workloads.sqlite_notes import notes_service

_NETWORK = {"name": "market"}
_FRONT = """
services:
  nginx:
    image: stackyard/notes-nginx:1
    restart: always
    ports: ["80:80"]
    volumes: ["./conf.d:/etc/nginx/conf.d:ro", "stall_orders:/orders:ro"]
volumes: {stall_orders: {external: true}}
networks: {default: {name: market, external: true}}
"""
_SITES = """
server {
    server_name stall.test;
    location / { proxy_pass http://stall-web-1:8000; proxy_set_header Host $host; }
}
server {
    server_name notes.test;
    location / { proxy_pass http://notes-app-1:8000; }
    location /admin { proxy_pass http://notes-app-1:8000; auth_basic Staff; }
}
"""


class Market(Site):
    """The stall, whose migration names all three projects."""

    port = 80
    services = Kiosk.services
    stores = Kiosk.stores

    def __init__(self, servers: Servers) -> None:
        """Have Compose start them."""
        super().__init__(servers, "stall")
        self.notes = ComposeProject(servers, "notes")
        self.front = ComposeProject(servers, "front")
        self.projects = (self, self.notes, self.front)
        if not servers.run("docker images -q stackyard/notes-nginx"):
            servers.load_images("django")
        if not servers.run(f"docker images -q {SMALL}"):
            servers.import_image(SMALL, busybox_archive(), ["sh"])
        stall = yaml.safe_load(KIOSK_FILES["compose.yaml"]) | {"networks": {"default": _NETWORK}}
        del stall["services"]["web"]["ports"]
        self.write({**KIOSK_FILES, "compose.yaml": json.dumps(stall)})
        app = notes_service("./db.sqlite3:/srv/db.sqlite3")
        app["image"] = "stackyard/notes-nginx:1"  # it has Python, and is stored anyway
        app["stop_signal"] = "SIGKILL"
        del app["network_mode"]
        notes = {"services": {"app": app}, "networks": {"default": _NETWORK}}
        self.notes.write({"compose.yaml": json.dumps(notes), "db.sqlite3": ""})
        self.front.write({"compose.yaml": _FRONT, "conf.d/sites.conf": _SITES})
        for project in self.projects:
            project.run("docker compose up -d")

    def migration(self, *options: str) -> tuple[str, ...]:
        names = (project.name for project in self.projects)
        return ("migrate", LOGIN, *names, *self.servers.package, *options)

    def add_note(self, word: str) -> list[str]:
        """Add a note through nginx, and return all notes."""
        options = ("-H", "Host: notes.test", "-d", "")
        return wait_for("the notes", lambda: self.get(f"/{word}", *options)).split()

    def host_name_of_notes(self) -> str:
        return self.run("docker exec $(docker ps -q -f name=notes) hostname")

    def shared_orders(self) -> list[str]:
        """The orders in the stall's volume, as nginx sees them."""
        return self.run("docker exec $(docker ps -q -f name=front) cat /orders/orders").split()
