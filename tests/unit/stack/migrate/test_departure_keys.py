"""Each key that a deployment applies returns to Compose with its value, or the command names it."""

import asyncio
import json
import re
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from stack.compose.loader import load
from stack.compose.render import render
from stack.compose.source import read_source
from stack.compose.yaml_output import write_yaml
from stack.engine.client import EngineClient
from stack.engine_api.well_known import CONTAINER_NAME_LABEL
from stack.features.migrate.departure.compose_file import Chosen, project_of
from stack.features.migrate.departure.facts import ClusterFacts
from stack.features.migrate.departure.plan import make_plans
from stack.features.migrate.departure.report import announcement, what_ends
from stack.translate.to_compose import to_compose
from tests.support.compose_key_maps import key_maps
from tests.unit.cluster.rules.shop_project import DEPLOY, Shop, shop
from tests.unit.stack.migrate.departing import NODE, compose_of, facts_of, plan_of, volume
from tools.lab.programs import tool

__all__ = ["shop"]

SAMPLE = Path(__file__).with_name("every_key.yaml")
FILES = {
    "web.env": "FROM_FILE=1",
    "web.labels": "from-file=1",
    "base.yaml": "services: {base: &base {environment: {FROM_BASE: '1'}}}\njobs: {base: *base}",
    "part.env": "TAG=2",
    "part/compose.yaml": "services: {part: {image: 'part:$TAG'}}",
}
REFUSED = {
    "isolation": "services: {web: {image: i, isolation: process}}",
    "credential_spec": "services: {web: {image: i, credential_spec: {file: f}}}",
    "volumes[].image": "services: {web: {image: i, volumes: [{type: image, source: i, target: /i}]}}",
    "secrets.<name>.driver": "{services: {web: {image: i, secrets: [s]}}, secrets: {s: {driver: d}}}",
}
"""Parts of the paths of keys that no stack can have, each with a file that shows it."""

ELSEWHERE = {
    "cpus": "deploy.resources.limits.cpus",
    "gpus": "deploy.resources.reservations.devices",
    "mem_limit": "deploy.resources.limits.memory",
    "mem_reservation": "deploy.resources.reservations.memory",
    "pids_limit": "deploy.resources.limits.pids",
    "scale": "deploy.replicas",
}
"""The keys of a service that Compose also takes in another place."""

IN_ANOTHER_FORM = {
    "networks.<name>.driver": ("networks.front.driver", None),  # the default of Compose
    "networks.<name>.ipam.driver": ("networks.front.ipam.driver", None),
    "networks.<name>.external.name": ("networks.older.name", "older"),
    "volumes.<name>.external.name": ("volumes.older.name", "older"),
    "services.<name>.volumes[].volume.labels": ("volumes.rows.labels", {"kind": "rows"}),
    "services.<name>.healthcheck.disable": ("services.many.healthcheck.test", ["NONE"]),
    "services.<name>.restart": ("services.web.restart", "on-failure:3"),
    "services.<name>.deploy.restart_policy.condition": ("services.db.restart", "on-failure:5"),
    "services.<name>.deploy.restart_policy.max_attempts": ("services.db.restart", "on-failure:5"),
    "services.<name>.env_file[].path": ("services.web.environment.FROM_FILE", "1"),
    "services.<name>.label_file": ("services.web.labels.from-file", "1"),
    "services.<name>.extends.file": ("services.web.environment.FROM_BASE", "1"),
    "include[].env_file": ("services.part.image", "part:2"),
}
"""Where the written file has the effect of a key of the sample, and with which value."""

BRIDGE = "com.docker.network.bridge"
BINDING = f"{BRIDGE}.host_binding_ipv4"
NETWORKS = f"""
services:
  web: {{image: i, networks: [chosen, pooled]}}
networks:
  chosen:
    ipam: {{config: [subnet: 10.199.7.0/24]}}
  pooled:
    driver_opts:
      com.docker.network.driver.overlay.other: "1"
      {BRIDGE}.name: br-shop
      {BRIDGE}.gateway_mode_ipv4: nat-unprotected
"""


async def deployed(shop: Shop, file: str) -> ClusterFacts:
    """Deploy a file, and return what the managers show."""
    await shop(*DEPLOY, file=file)

    def read() -> ClusterFacts:
        with EngineClient.at(shop.host[1]) as client:
            return ClusterFacts(NODE, client.services(), [], client.networks(), [])

    return await asyncio.to_thread(read)


def canonical(file: str):
    """Return a file as `stack config` prints it, with one spelling for each value."""
    loaded = load(read_source((file,), env_files=(), directory=""), "shop")
    return render(loaded.root, extensions=False)


def places(value, path, place=()):
    """Yield where a document has the key at a path of the table."""
    if not path:
        yield place
    elif path[0] == "[]" and isinstance(value, list):
        for number, item in enumerate(value):
            yield from places(item, path[1:], (*place, number))
    elif isinstance(value, dict):
        for name in value if path[0] == "<name>" else value.keys() & {path[0]}:
            yield from places(value[name], path[1:], (*place, name))


def at(value, place):
    for step in place:
        try:
            value = value[step]
        except LookupError, TypeError:
            return None
    return value


def returned_place(place):
    """Return where the written file has what the user's has at a place."""
    section, *rest = place
    if section not in {"services", "jobs"}:
        return place
    name, key, *below = rest
    if key == "pre_start":
        number, key, *below = below
        name = f"{name}-pre-start-{number + 1}"
    return ("services", name, *ELSEWHERE.get(key, key).split("."), *below)


def has(returned, written) -> bool:
    """Whether a value has all that the user wrote. It may have more, such as further aliases."""
    if isinstance(written, dict):
        return all(has(at(returned, [key]), value) for key, value in written.items())
    if isinstance(written, list):
        return all(any(has(one, item) for one in returned or ()) for item in written)
    return written is None or str(returned) == str(written)


def is_named(place, lines) -> bool:
    """Whether a line names the key or one above it, of this service or of all."""
    keys = [step for step in place[2:] if isinstance(step, str)]
    names = {".".join(keys[:length]) for length in range(1, len(keys) + 1)}
    if place[0] in {"secrets", "configs", "include"}:
        names = {place[0]}
    elif keys[0] in {"volumes", "pre_start"} and len(keys) > 1:
        names = {".".join(keys), ".".join(keys[1:])}
    elif keys[0] == "triggers":
        return any(f"docker compose run --rm {place[1]}" in line for line in lines)
    about = (one for one in lines if one.startswith((f"{place[1]} loses", "  compose.yaml")))
    return any(names & set(re.findall(r"\w+(?:\.\w+)*", line)) for line in about)


async def test_each_applied_key_returns_with_its_value_or_is_named(shop: Shop, monkeypatch):
    monkeypatch.setenv("WORD", "word")
    monkeypatch.setenv("COMPOSE_PROFILES", "live,manual")
    Path("part").mkdir()
    for name, text in FILES.items():
        Path(name).write_text(text)
    for name in ("outer", "older"):
        await shop("secret", "create", name, "web.env")
        await shop("config", "create", name, "web.env")
        await shop("network", "create", name)
    facts = await deployed(shop, SAMPLE.read_text())
    plan = plan_of(replace(facts, volumes=[volume("outer"), volume("older")]))
    Path("returned.yaml").write_text(write_yaml(project_of(plan, Chosen()).compose))
    for file in (file for replica in plan.replicas for file in plan.files_of(replica)):
        Path(file.place).parent.mkdir(parents=True, exist_ok=True)
        Path(file.place).write_text("fetched")
    sample = yaml.safe_load(SAMPLE.read_text())
    written = canonical("compose.yaml")
    returned = canonical("returned.yaml")
    lines = [*announcement(plan), *what_ends(plan)]

    maps = dict(key_maps())
    rows = ((f"{path}.{name}", row) for path in maps for name, row in maps[path].items())
    applied = {path.lstrip(".") for path, row in rows if row.status == "applied"}
    lost = []
    for path in sorted(one for one in applied if not any(part in one for part in REFUSED)):
        found = list(places(sample, re.findall(r"\[\]|[^.\[]+", path)))
        assert found, f"{SAMPLE.name} lacks {path}"
        if path in IN_ANOTHER_FORM:
            place, value = IN_ANOTHER_FORM[path]
            assert at(returned, place.split(".")) == value, path
            continue
        has_rows = any(other.startswith((f"{path}.", f"{path}[")) for other in applied)
        for place in found:
            value = at(written, place)
            if has_rows and not isinstance(value, bool):
                continue  # the keys below it are looked at
            there = at(returned, returned_place(place))
            if (value is None or not has(there, value)) and not is_named(place, lines):
                lost.append(f"{place}: {value} has become {there}")
    assert not lost, "\n".join([*lost, *lines])


@pytest.mark.parametrize("file", REFUSED.values(), ids=REFUSED)
async def test_the_keys_that_need_not_return_are_refused(shop: Shop, file):
    await shop(*DEPLOY, file=file, code=2)


async def test_a_chosen_subnet_returns_and_one_from_the_pool_does_not(shop: Shop):
    """The chosen one looks like those of the pool. `stack import` writes the same ranges."""
    facts = await deployed(shop, NETWORKS)
    ranges = {"config": [{"subnet": "10.199.7.0/24"}]}
    assert compose_of(facts)["networks"] == {
        "chosen": {"name": "shop_chosen", "ipam": ranges},
        "pooled": {"name": "shop_pooled", "driver_opts": {f"{BRIDGE}.name": "br-shop"}},
    }
    assert f"shop_pooled loses {BRIDGE}.gateway_mode_ipv4" in "".join(what_ends(plan_of(facts)))
    imported = to_compose("shop", [one["Spec"] for one in facts.services], facts.networks, {})
    assert imported.compose["networks"]["chosen"] == {"ipam": ranges}
    assert "ipam" not in imported.compose["networks"]["pooled"]


@pytest.mark.parametrize(
    ("networks", "address"),
    [
        ({"a": {"internal": True}}, None),
        ({"a": {"driver_opts": {BINDING: "127.0.0.1"}}}, None),
        ({"a": {"driver_opts": {BINDING: "127.0.0.2"}}, "b": {}}, "127.0.0.2"),
        ({"a": {"driver_opts": {BINDING: "10.0.0.2"}}}, "127.0.0.1"),
        ({"a": {"driver_opts": {f"{BRIDGE}.inhibit_ipv4": "true"}}}, "127.0.0.1"),
    ],
)
async def test_networks_that_limit_ports_still_do(shop: Shop, networks, address):
    """The networks exist without these settings, which only a later deployment has brought."""
    services = {"web": {"image": "i", "networks": list(networks)}}
    await deployed(shop, json.dumps({"services": services, "networks": dict.fromkeys(networks)}))
    services["web"]["ports"] = ["8080:80"]
    facts = await deployed(shop, json.dumps({"services": services, "networks": networks}))
    compose = compose_of(facts)
    [port] = compose["services"]["web"]["ports"]
    assert (port["published"], port.get("host_ip")) == ("8080", address)
    assert has(compose["networks"], networks)


def test_only_one_container_of_a_server_gets_a_container_name():
    text = "services: {db: {image: i, container_name: rows}}"
    facts = facts_of({"shop": text, "blog": text})
    blog, second = make_plans(facts, ["shop", "blog"], "/srv/compose")
    taken = plan_of(replace(facts, containers={"rows": "another"}))
    of_its_migration = plan_of(replace(facts, containers={"rows": "shop"}))
    for plan in (blog, plan_of(facts), of_its_migration):
        assert project_of(plan, Chosen()).compose["services"]["db"]["container_name"] == "rows"
    for plan in (second, taken):
        assert "container_name" not in project_of(plan, Chosen()).compose["services"]["db"]
        assert "db loses its container_name rows" in "".join(what_ends(plan))


def test_a_container_name_that_is_stored_only_as_an_alias_is_named():
    facts = facts_of({"shop": "services: {db: {image: i, container_name: rows}}"})
    del facts.services[0]["Spec"]["Labels"][CONTAINER_NAME_LABEL]
    assert "if rows was the container_name of db" in "".join(what_ends(plan_of(facts)))


def test_the_real_compose_reads_names_that_begin_like_an_extension(tmp_path):
    names = {"x-flag": "a=$$5", "plain": ""}
    service = {"image": "i", "environment": names, "labels": names, "annotations": names}
    file = {"services": {"web": service}, "networks": {"default": {"labels": names}}}
    facts = facts_of({"shop": json.dumps(file)})
    imported = to_compose("shop", [one["Spec"] for one in facts.services], facts.networks, {})
    for compose in (compose_of(facts), imported.compose):
        (tmp_path / "compose.yaml").write_text(write_yaml(compose))
        command = [tool("compose") / "cli-plugins/docker-compose", "config", "--format=json"]
        read = json.loads(subprocess.check_output(command, cwd=tmp_path))
        found = [read["services"]["web"][key] for key in ("environment", "labels", "annotations")]
        assert [*found, read["networks"]["default"]["labels"]] == [names] * 4
