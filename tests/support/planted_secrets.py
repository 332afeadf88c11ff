"""A project with a marker in every place that holds a secret, and the requests that look for it."""

import base64
import json
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from tests.support.all_routes import ROUTES

MARKER = "planted9x"
STACK = "vault"
KINDS = ("services", "tasks", "secrets", "configs", "networks", "nodes")
Listings = Mapping[str, list[dict[str, Any]]]

_FLAGS = ("all", "checksums", "details", "files", "present", "status", "stdout", "stderr")


def plant(directory: Path, version: int, **more: Any) -> None:
    """Write the project. Each `version` has other secrets, and `more` are keys of its service."""

    def secret(place: str) -> str:
        return f"{MARKER}-{place}-{version}"

    def command(place: str) -> list[str]:
        return ["sh", "-c", "true", secret(place)]

    def hooks(place: str) -> list[dict[str, Any]]:
        return [{"command": command(place), "environment": {"COLOUR": secret(place)}}]

    for name in ("key", "settings", "single", "conf/file", "uploads/file"):
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(secret(name))
    (directory / "web.env").write_text(f"SHAPE={secret('env_file')}\n")
    web = {
        "image": "stackyard/test:1",
        "entrypoint": ["env", f"SIZE={secret('entrypoint')}"],
        "command": ["sh", "-c", "trap exit TERM; sleep 9999 & wait", secret("command")],
        "environment": {"COLOUR": secret("variable")},
        "env_file": "web.env",
        "healthcheck": {"test": f"true -P {secret('check')}", "interval": "2s"},
        "labels": {"api_key": secret("label")},
        "deploy": {"labels": {"url": f"https://me:{secret('url')}@db.test/"}},
        "secrets": ["key"],
        "configs": ["settings"],
        "volumes": ["./single:/single:ro", "./conf:/conf:ro", "./uploads:/uploads", "data:/data"],
        **{name: hooks(name) for name in ("pre_start", "post_start", "pre_stop")},
    }
    job = {
        "image": web["image"],
        "command": command("cron"),
        "x-stack": {"schedule": "0 3 29 2 *"},
        "logging": {"driver": "splunk", "options": {"splunk-token": secret("logging")}},
        "volumes": ["share:/share"],
    }
    share = {"type": "cifs", "device": "//nas.test/a", "o": f"username=me,password={MARKER}"}
    backups = {"backups": 1, "dump": command("dump"), "restore": command("restore")}
    project = {
        "services": {"web": web | more, "job": job},
        "secrets": {"key": {"file": "key"}},
        "configs": {"settings": {"file": "settings"}},
        "volumes": {"data": {"x-stack": backups}, "share": {"driver_opts": share}},
    }
    (directory / "compose.yaml").write_text(json.dumps(project))


def giveaways(listings: Listings) -> re.Pattern[str]:
    """Match the marker, also in Base64, and the start of each digest in the labels of a file."""
    labels = [one["Spec"]["Labels"] for one in (*listings["secrets"], *listings["configs"])]
    digests = set(re.findall(r'(?<=[" :])([0-9a-f]{8})[0-9a-f]*[" ]', json.dumps(labels)))
    assert digests
    return re.compile("|".join([MARKER, base64.b64encode(MARKER.encode()).decode(), *digests]))


def reading_requests(listings: Listings, now_s: int) -> Iterator[tuple[str, str]]:
    """Yield the method and address of each route that reads, for each object that it may name."""
    query = dict.fromkeys(_FLAGS, "true") | {"stack": STACK, "since": "1", "until": str(now_s)}
    for route in ROUTES.routes:
        if route.method != "GET" and route.effect({}):
            continue
        pattern = route.pattern.removesuffix("/?").replace("{number}", "2")
        paths = {re.sub(r"\{\w+\}", name, pattern) for name in _names_for(pattern, listings)}
        for path in sorted(paths):
            yield route.method, f"{path}?{urlencode(query)}"


def _names_for(pattern: str, listings: Listings) -> list[str]:
    for kind, objects in listings.items():
        if f"/{kind}/" in pattern:
            return [one.get("ID") or one["Id"] for one in objects]
    if "/volumes/" in pattern:
        return [f"{STACK}_data", f"{STACK}_dir-uploads"]
    return [STACK, f"{STACK}_web.1"]
