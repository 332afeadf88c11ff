"""Starts the cluster's site so that a server event finds the host that it has to strike.

Labels of nodes keep a service off some hosts during the first deployment. They are gone before the
site opens, so they prevent neither a replacement nor a failover.
"""

import json
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import quote

from stack.engine_api import proxy
from stack.engine_api.well_known import NAMESPACE_LABEL
from tools.lab import disk
from tools.lab.cluster import HOSTS, MANAGER, wait_for
from tools.lab.host import LabError
from tools.lab.lab import Lab
from tools.visitors.project import Release, barring_label
from tools.visitors.server_events import Scene, ServerEvent, Target
from tools.visitors.servers import output_of
from tools.visitors.site import Site
from tools.visitors.traffic import USUAL_RATE_PER_S

DISK_BYTES = 8 << 30
_RATE_BEFORE_OPENING_PER_S = 0.2
"""The proxy holds these requests. More would keep the first replica busy until the fault begins."""


def cast(site: Site, event: ServerEvent, release: Release) -> Scene:
    """Deploy the site, wait until it serves, and return the host to strike."""
    lab = site.side.servers.lab
    leader = wait_until_whole(lab)
    chosen = max(set(HOSTS) - {leader})
    if event.target is Target.KEY_PART_ON_LEADER:
        chosen = leader
    if event.needs_disk and not disk.has_disk(lab.host(chosen)):
        lab.give_disk(chosen, DISK_BYTES)
        wait_until_whole(lab)
    if site.form == "plain":
        with _barred(lab, "web", set(HOSTS) - {chosen}), _barred(lab, "db", [chosen]):
            _deploy(site, release)
    else:
        chosen = _deploy_guide(site, event.target, release, chosen, leader)
    if not site.wait_until_steady():
        raise LabError(f"{site.side.name} does not start; see {site.side.directory}")
    scene = Scene(lab, chosen, wait_until_whole(lab))
    _check(site, event.target, scene)
    return scene


def wait_until_whole(lab: Lab) -> int:
    """Wait until all managers are ready and reachable, and return the leader."""

    def leader() -> int | None:
        found = None
        for host, node in _nodes(lab).items():
            manager = node["ManagerStatus"]
            if node["Status"]["State"] != "ready" or manager["Reachability"] != "reachable":
                return None
            if manager.get("Leader"):
                found = host
        return found

    return wait_for("three ready managers", leader)


def set_label(lab: Lab, host: int, label: str, *, is_set: bool, asked: int = MANAGER) -> None:
    """Give a node a label, or take it away, through the stackd of the host `asked`."""

    def update() -> bool:
        node = _nodes(lab, asked)[host]
        labels = dict(node["Spec"].get("Labels") or {})
        labels.pop(label, None)
        if is_set:
            labels[label] = "true"
        path = f"/nodes/{node['ID']}/update?version={node['Version']['Index']}"
        lab.stackd(asked, "POST", path, {**node["Spec"], "Labels": labels})
        return True

    wait_for(f"the label {label} of h{host}", update)  # the node may change meanwhile


def _deploy_guide(site: Site, target: Target, release: Release, chosen: int, leader: int) -> int:
    # The database keeps two hosts, because `--strict` refuses backups that have nowhere to go.
    lab = site.side.servers.lab
    barred = {
        Target.WEB: [chosen],
        Target.KEY_PART_ON_FOLLOWER: [leader],
        Target.KEY_PART_BESIDE_PROXY: _without_proxy(lab),
    }
    with _barred(lab, "db", barred.get(target, [])):
        _deploy(site, release)
    volume = f"{site.side.name}_data"
    if target is Target.KEY_PART_ON_LEADER and _hosts(site, "db") != [leader]:
        site.command("volume", "move", volume, f"h{leader}")
    # A failover needs a backup.
    wait_for("a backup", lambda: site.side.command("backup", "run", volume).returncode == 0)
    if target is Target.WEB:
        return chosen
    return wait_for("the database", lambda: _hosts(site, "db"))[0]


def _deploy(site: Site, release: Release) -> None:
    site.traffic.set_rate(_RATE_BEFORE_OPENING_PER_S)
    output_of(site.deploy(release._replace(obeys_labels=True)))
    site.traffic.set_rate(USUAL_RATE_PER_S)


def _without_proxy(lab: Lab) -> list[int]:
    filters = quote(json.dumps({"label": [f"{NAMESPACE_LABEL}={proxy.STACK}"]}))
    return [host for host in HOSTS if not lab.engine(host, "GET", f"/containers/json?{filters=!s}")]


def _check(site: Site, target: Target, scene: Scene) -> None:
    service = "web" if target is Target.WEB or site.form == "plain" else "db"
    fits = scene.host in _hosts(site, service)
    if target is Target.KEY_PART_ON_LEADER:
        fits = fits and scene.host == scene.leader
    elif target is Target.KEY_PART_BESIDE_PROXY:
        fits = fits and scene.host not in _without_proxy(scene.lab)
    elif target is not Target.KEY_PART:
        fits = fits and scene.host != scene.leader
    if not fits:
        raise LabError(f"{site.side.name}: h{scene.host} is not {target.value}")


@contextmanager
def _barred(lab: Lab, service: str, hosts: Collection[int]) -> Iterator[None]:
    try:
        for host in hosts:
            set_label(lab, host, barring_label(service), is_set=True)
        yield
    finally:
        for host in hosts:
            set_label(lab, host, barring_label(service), is_set=False)


def _hosts(site: Site, service: str) -> list[int]:
    return [container.host for container in site.containers(service)]


def _nodes(lab: Lab, asked: int = MANAGER) -> dict[int, dict[str, Any]]:
    nodes = lab.stackd(asked, "GET", "/nodes")
    return {lab.host(node["Description"]["Hostname"]).index: node for node in nodes}
