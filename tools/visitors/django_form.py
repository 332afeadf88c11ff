"""Releases a site in Django's shape: gunicorn behind its own nginx, uploads, and a worker.

Only nginx has the domain, and no service has a health check. Compose judges no release, so this
form runs on the cluster alone.
"""

import json
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

from tools.lab.cluster import HOSTS, MANAGER
from tools.lab.engine import image_archive
from tools.visitors.servers import NO_REGISTRY, ZONE, Done, Servers

FORM = "django"

_STACK = "django"
_DOMAIN = f"{_STACK}.{ZONE}"
_SLOW_START_S = 20
"""This is far longer than a deployment watches tasks that run."""
_DAY_S = 86_400
_DEAF_TIMEOUT = ("--timeout", "30")
_NGINX = """\
server {{
    listen 80;
    location /uploads/ {{ root /srv; }}
    location / {{
        proxy_pass http://web:8000;
        proxy_set_header Host $host;
        proxy_set_header X-Forwarded-Proto {scheme};
    }}
}}
"""


def violations(servers: Servers) -> Iterator[str]:
    """Make the releases in turn, print how each has ended, and yield the rules that they break."""
    for host in HOSTS:
        servers.lab.load_images(host, image_archive("django"))
    site = _Site(servers)

    if site.deploy("first").returncode:
        yield "the first deployment has failed"

    done = site.deploy("slow", start_s=_SLOW_START_S)
    if done.returncode or site.page() != "slow":
        yield "a good release has failed, or has ended before the site served it"

    if site.deploy("moved", port=8001).returncode or site.page() != "moved":
        yield "a release could not move its port"

    done = site.deploy("undone", "--atomic", *_DEAF_TIMEOUT, start_s=_DAY_S)
    if done.returncode != 3 or site.page() != "moved":
        yield "--atomic has not rolled a deaf release back"

    done = site.deploy("deaf", *_DEAF_TIMEOUT, start_s=_DAY_S)
    if not done.returncode or f"{_STACK}_web" not in done.stderr:
        yield "a deaf release has not failed in the name of web"

    done = site.deploy("looping", "--no-atomic", scheme="$scheme")
    if not done.returncode or "redirects to itself" not in done.stderr:
        yield "a release that redirects to itself has not failed"
    if "$http_x_forwarded_proto" not in servers.stack("cluster", "doctor").stdout:
        yield "the doctor does not name the line that makes the site redirect to itself"

    if site.deploy("repaired").returncode or site.page() != "repaired":
        yield "the release that ends the redirects has failed"
    servers.stack("rm", "--yes", _STACK)


class _Site:
    """The project, and what its visitors see."""

    def __init__(self, servers: Servers) -> None:
        self._servers = servers
        self._directory = servers.directory / FORM
        self._directory.mkdir()
        shutil.copy(Path(__file__).with_name("django_site.py"), self._directory)

    def deploy(
        self,
        release: str,
        *options: str,
        start_s: int = 0,
        port: int = 8000,
        scheme: str = "$http_x_forwarded_proto",
    ) -> Done:
        nginx = _NGINX.format(scheme=scheme).replace(":8000", f":{port}")
        (self._directory / "nginx.conf").write_text(nginx)
        project = _project(release, f"sleep {start_s}; exec gunicorn -b :{port} django_site")
        (self._directory / "compose.yaml").write_text(json.dumps(project, indent=1))
        began_s = time.monotonic()
        command = ("deploy", *options, *NO_REGISTRY, _STACK)
        done = self._servers.stack(*command, directory=self._directory)
        (self._directory / f"{release}.log").write_text(done.stdout + done.stderr)
        took_s = time.monotonic() - began_s
        print(f"{FORM}: {release:<9} exit code {done.returncode} after {took_s:.0f} s", flush=True)
        return done

    def page(self) -> str:
        """Return the front page, which is the name of the release; "" for an error."""
        address = self._servers.lab.host(MANAGER).address
        done = self._servers.client.run(
            "curl", "-sf", "--noproxy", "*", "--cacert", str(self._servers.certificate),
            "--resolve", f"{_DOMAIN}:443:{address}", f"https://{_DOMAIN}/",
        )  # fmt: skip
        return done.stdout


def _project(release: str, start_script: str) -> dict[str, object]:
    app = {
        "image": "stackyard/django:1",
        "init": True,
        "restart": "always",
        "environment": {"RELEASE": release},
        "expose": ["8000"],  # as the worker inherits it from the application's image
        "configs": [{"source": "site", "target": "/django_site.py"}],
        "volumes": ["uploads:/uploads"],
    }
    nginx = {
        "image": "stackyard/notes-nginx:1",
        "restart": "always",
        "configs": [{"source": "nginx", "target": "/etc/nginx/conf.d/default.conf"}],
        "volumes": ["uploads:/srv/uploads:ro"],
        "depends_on": ["web"],
        "x-stack": {"http": _DOMAIN},
    }
    web = app | {"command": ["sh", "-c", start_script], "depends_on": ["worker"]}
    worker = app | {"command": ["sleep", str(_DAY_S)]}
    return {
        "services": {"nginx": nginx, "web": web, "worker": worker},
        "configs": {"site": {"file": "django_site.py"}, "nginx": {"file": "nginx.conf"}},
        "volumes": {"uploads": {}},
    }
