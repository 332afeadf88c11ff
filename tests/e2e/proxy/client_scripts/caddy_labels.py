"""Stands in for caddy-docker-proxy, which no registry of the tests has, in front of the real Caddy.

It makes the requests that the program makes and reads the same members, as its source has them in
loader.go and generator/. Of the labels it knows a name and ``{{upstreams PORT}}``. It prints what
it finds, also in the ways that the example does not choose: the networks of its own container, and
the addresses of tasks.
"""

import http.client
import json
import os
import re
import socket
import subprocess
import urllib.parse
from pathlib import Path

CADDY = "/tools/bin/caddy"
CADDYFILE = Path("/tmp/Caddyfile")
RELOADS_AT = {
    "container": ("create", "start", "stop", "die", "destroy"),
    "service": ("create", "update", "remove"),
    "config": ("create", "remove"),
    "network": ("connect", "disconnect"),
}


def request(method, path, **filters):
    connection = http.client.HTTPConnection("docker")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(os.environ["DOCKER_HOST"].removeprefix("unix://"))
    if filters:
        sets = {key.replace("_", "-"): dict.fromkeys(one, True) for key, one in filters.items()}
        path += "?" + urllib.parse.urlencode({"filters": json.dumps(sets)})
    connection.request(method, path)
    response = connection.getresponse()
    assert response.status == 200, (path, response.read())
    return response


VERSION = request("HEAD", "/_ping").headers["Api-Version"]


def get(path, **filters):
    return json.load(request("GET", f"/v{VERSION}{path}", **filters))


def named_networks():
    names = os.environ["CADDY_INGRESS_NETWORKS"].split(",")
    return {one["Id"] for one in get("/networks") if one["Name"] in names and not one["Ingress"]}


def own_networks():
    (own,) = set(re.findall(r"containers/(\w{64})/", Path("/proc/self/mountinfo").read_text()))
    joined = get(f"/containers/{own}/json")["NetworkSettings"]["Networks"].values()
    networks = [get(f"/networks/{one['NetworkID']}") for one in joined]
    return {one["Id"] for one in networks if not one["Ingress"]}


def task_addresses(service, networks):
    return sorted(
        address.partition("/")[0]
        for task in get("/tasks", service=[service["ID"]], desired_state=["running"])
        if task["Status"]["State"] == "running"
        for attachment in task["NetworksAttachments"]
        if attachment["Network"]["ID"] in networks
        for address in attachment["Addresses"]
    )


def caddyfile():
    assert get("/info")["Swarm"]["LocalNodeState"] == "active"
    assert not [one for one in get("/configs") if "caddy" in one["Spec"]["Labels"]]
    assert not [one for one in get("/containers/json") if "caddy" in one["Labels"]]
    text = "{\n skip_install_trust\n}\n"
    for service in get("/services"):
        labels, name = service["Spec"]["Labels"], service["Spec"]["Name"]
        if "caddy" in labels:
            found = {
                "virtual": NAMED & {one["NetworkID"] for one in service["Endpoint"]["VirtualIPs"]},
                "named": task_addresses(service, NAMED),
                "own": task_addresses(service, OWN),
            }
            print("found", json.dumps(found, default=list), flush=True)
            assert os.environ["CADDY_DOCKER_PROXY_SERVICE_TASKS"] == "false"
            to = re.sub(r"{{upstreams (\d+)}}", rf"{name}:\1", labels["caddy.reverse_proxy"])
            text += f"{labels['caddy']} {{\n reverse_proxy {to}\n}}\n"
    return text


NAMED, OWN = named_networks(), own_networks()
events = request("GET", f"/v{VERSION}/events", scope=["swarm", "local"], type=list(RELOADS_AT))
CADDYFILE.write_text(caddyfile())
subprocess.run([CADDY, "start", "--config", CADDYFILE], check=True)
for event in map(json.loads, events):
    if (
        event["Action"] in RELOADS_AT[event["Type"]]
        and (new := caddyfile()) != CADDYFILE.read_text()
    ):
        CADDYFILE.write_text(new)
        subprocess.run([CADDY, "reload", "--config", CADDYFILE], check=True)
