"""The office: a stack that never ran under Compose, with each kind of data, file and service.

The tests of `stack migrate --to-compose` deploy it from the laptop. Its image is on h2 alone, and so
is its database, so that all has to travel to h1.
"""

import shlex

from stack.features.proxy.rules import IMAGE as CADDY
from tools.lab.host import LabError, run
from tools.support.small_image import busybox_archive
from tools.workloads.compose_server import (
    COMPOSE_SERVICE,
    OLD_SERVER,
    ComposeProject,
    Json,
    Servers,
)
from tools.workloads.proxy_lab import caddy_archive

IMAGE = "office-app:1"
PASSWORD = "a-long-password-4711"
LOGIN = f"ann:{PASSWORD}"
OTHER_SERVER = 2

FILES = {
    "compose.yaml": """
name: office
x-app: &app
  image: office-app:1
  init: true
  command: sleep 100000
  stop_grace_period: 2s
services:
  prepare:
    <<: *app
    restart: "no"
    command: sh -c 'echo run >>/data/prepared'
    volumes: [data:/data]
  db:
    <<: *app
    command: sh -c 'echo start >>/uploads/starts; exec httpd -f -h /data'
    environment: {PRICE: 5$$, BRACES: "{{ kept }}"}
    secrets: [{source: password, uid: "33", mode: 0400}]
    volumes: [data:/data, ./uploads:/uploads, ./notes.txt:/notes.txt, /cache]
    cpu_shares: 512
    healthcheck:
      # With this file, the service works only in a network of the cluster.
      test: test ! -e /data/needs-cluster || ip address | grep -q 'inet 10[.]'
      interval: 2s
      retries: 2
    depends_on: {prepare: {condition: service_completed_successfully}}
    deploy: {placement: {constraints: [node.hostname == h2]}}
  web:
    <<: *app
    command: busybox httpd -f -h /site
    user: "33"
    volumes: ["./site:/site:ro", "./key:/key:ro"]
    configs: [{source: motto, target: /site/motto}]
    ports: ["8080:80", {target: 81, published: "8081", x-allow: [cluster]}]
    depends_on: {db: {condition: service_healthy}}
    deploy: {replicas: 2}
    secrets: [users]
    x-stack: {http: {name: "office.example.test:80", password: users}}
  shard:
    <<: *app
    environment: {NUMBER: "{{.Task.Slot}}"}
    volumes: [shard:/shard]
    configs: [{source: number, target: /number}]
    deploy: {replicas: 2}
  report:
    <<: *app
    command: cat /run/secrets/password /reports/template
    secrets: [password]
    volumes: [./reports:/reports]
    x-stack: {schedule: "0 3 29 2 *"}
volumes:
  data:
  shard: {name: "office_shard-{{.Task.Slot}}"}
secrets:
  password: {file: ./password.txt}
  users: {file: ./users.txt}
configs:
  motto: {content: be kind}
  number: {content: "shard {{.Task.Slot}}", template_driver: golang}
""",
    "password.txt": PASSWORD,
    "users.txt": LOGIN,
    "key": "only for web\n",
    "notes.txt": "first note\n",
    "site/index.html": "the office\n",
    "reports/template": "a template\n",
}


class Office(ComposeProject):
    """The stack, and the project that it becomes on h1."""

    def __init__(self, servers: Servers) -> None:
        super().__init__(servers, "office", "/srv/compose/office")
        self.checkout = servers.hosts.home / "office"
        for name, text in FILES.items():
            (self.checkout / name).parent.mkdir(parents=True, exist_ok=True)
            (self.checkout / name).write_text(text)
        (self.checkout / "key").chmod(0o600)
        self.certificate = servers.hosts.home / "site.pem"

    def start_proxy(self) -> None:
        """Start the reverse proxy on h2, which alone has its image, with a certificate."""
        servers = self.servers
        made = run(
            "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256",
            "-nodes", "-subj", "/CN=office", "-addext", "subjectAltName=DNS:*.example.test",
            "-keyout", "-",
        )  # fmt: skip
        self.certificate.write_text(made.stdout)
        servers.hosts.path_in(OTHER_SERVER, "/root/caddy.tar").write_bytes(caddy_archive())
        push = f"docker import /root/caddy.tar {CADDY}; stack image push {CADDY}"
        servers.run(push, OTHER_SERVER)
        options = ("--ca=local", f"--certificate={self.certificate}", "--stable=0")
        servers.stack("proxy", "up", *options)

    def deploy(self) -> None:
        """Push the image from h2, and deploy from the laptop."""
        servers = self.servers
        servers.hosts.path_in(OTHER_SERVER, "/root/image.tar").write_bytes(busybox_archive())
        push = f"docker import /root/image.tar {IMAGE}; stack image push {IMAGE}"
        servers.run(push, OTHER_SERVER)
        servers.stack("deploy", "--stable", "0", "-c", str(self.checkout / "compose.yaml"))

    def to_compose(self, *options: str, code: int | None = 0) -> str:
        return self.migrate("--to-compose", *options, code=code)

    def container(self, service: str) -> tuple[int, Json]:
        """The server and the running container of a service, or of a replica such as ``shard-2``."""
        for one in self.old_containers().values():
            if one["State"]["Running"] and one["Config"]["Labels"][COMPOSE_SERVICE] == service:
                return OLD_SERVER, one
        name, _, slot = service.partition("-")
        for _, host, one in self.tasks():
            if one["Name"].startswith(f"/office_{name}.{slot or 1}."):
                return host, one
        raise LabError(f"{service} does not run")

    def inside(self, service: str, script: str) -> str:
        """Run a script in a service's container, be that Compose's or the cluster's."""
        host, container = self.container(service)
        command = ("docker", "exec", container["Id"], "sh", "-ec", script)
        return self.servers.run(shlex.join(command), host).strip()
