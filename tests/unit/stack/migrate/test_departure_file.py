"""The compose file with which a stack returns to Compose, and what the command says of it."""

import pytest

from stack.engine_api.stopping import interim_stop_spec, stop_spec
from stack.features.migrate.departure.compose_file import Chosen, project_of
from stack.features.migrate.departure.copies import copies_of
from stack.features.migrate.departure.report import what_ends
from tests.unit.stack.migrate.departing import (
    add_setting,
    anonymous,
    compose_of,
    facts_of,
    mount_path,
    plan_of,
    volume,
)

WEB = "services: {web: {image: web, deploy: {replicas: 3}}}"


def test_equal_replicas_stay_one_service_with_the_names_that_the_cluster_gave_them():
    web = compose_of(facts_of({"shop": WEB}))["services"]["web"]
    assert web["deploy"] == {"replicas": 3}
    assert web["restart"] == "unless-stopped"
    assert web["networks"] == {"default": {"aliases": ["shop_web", "tasks.web", "tasks.shop_web"]}}


def test_replicas_with_their_own_volumes_become_a_service_each():
    text = """
        services:
          db:
            image: db
            environment: {NAME: "db-{{.Task.Slot}}", TEXT: "{{ kept }} $$5"}
            volumes: [data:/data]
            ports: ["5432:5432"]
            deploy: {replicas: 2}
          db-2: {image: other, depends_on: [db]}
        volumes: {data: {name: "shop_data-{{.Task.Slot}}"}}
    """
    compose = compose_of(facts_of({"shop": text}, [volume("shop_data-1")]))
    services = compose["services"]
    second = services["db-2-x"]
    assert second["environment"] == {"NAME": "db-2", "TEXT": "{{ kept }} $$5"}
    assert {"db", "shop-db-2"} <= set(second["networks"]["default"]["aliases"])
    assert "ports" in services["db"]
    assert "ports" not in second
    assert set(services["db-2"]["depends_on"]) == {"db", "db-2-x"}
    assert compose["volumes"] == {
        "data-1": {"name": "shop_data-1", "external": True},
        "data-2": {"name": "shop_data-2"},
    }


def test_only_an_anonymous_volume_with_data_is_mounted_by_its_name():
    written = anonymous("shop_web", 2, "/data", node="h2")
    facts = facts_of({"shop": WEB}, [anonymous("shop_web", 1, "/data", "given"), written])
    compose = compose_of(facts)
    assert "volumes" not in compose["services"]["web"]
    [mount] = compose["services"]["web-2"]["volumes"]
    assert compose["volumes"][mount["source"]]["name"] == written["Name"]
    assert [one.volume for one in plan_of(facts).moved()] == [written["Name"]]
    assert [one.keeps_host_name for one in plan_of(facts).replicas] == [False, True, False]


def test_an_external_volume_does_not_take_the_key_of_the_stacks_own():
    text = """
        services: {db: {image: db, volumes: ["data:/a", "other:/b"]}}
        volumes: {data: , other: {external: true, name: data}}
    """
    compose = compose_of(facts_of({"shop": text}, [volume("shop_data"), volume("data")]))
    mounts = compose["services"]["db"]["volumes"]
    names = {one["target"]: compose["volumes"][one["source"]]["name"] for one in mounts}
    assert names == {"/a": "shop_data", "/b": "data"}


@pytest.mark.parametrize(
    ("path", "entry", "source"),
    [
        ("data", {}, "./project/data/part"),
        (".", {}, "./project/part"),
        ("../../shared", {}, "./outside-2/shared/part"),
        ("~/notes", {}, "./home/notes/part"),
        ("data", {"Directory": "/srv/shop/data"}, "/srv/shop/data/part"),
        ("data", {"Directory": "/srv/shop/data", "node": "h2"}, "./project/data/part"),
    ],
)
def test_a_path_gets_a_place_that_cannot_reach_the_secrets(path, entry, source):
    facts = facts_of({"shop": WEB}, [volume("shop_dir-x", **entry)])
    mount_path(facts, "shop_dir-x", path, "/data", "part")
    [mount] = compose_of(facts)["services"]["web"]["volumes"]
    assert mount == {"type": "bind", "source": source, "target": "/data"}


def test_deployed_files_replace_no_data_and_an_outer_copy_leaves_an_inner_one_out():
    facts = facts_of({"shop": WEB}, [volume("shop_dir-project"), volume("shop_dir-db")])
    mount_path(facts, "shop_dir-project", ".", "/app")
    mount_path(facts, "shop_dir-db", "db", "/db")
    file = {"archive": "a", "path": "app.conf", "target": "/etc/app.conf"}
    add_setting(facts.services[0]["Spec"], "project_files", file)
    sources = [one["source"] for one in compose_of(facts)["services"]["web"]["volumes"]]
    assert sources == ["./project", "./project/db", "./sent/project/app.conf"]
    assert [one.without for one in copies_of(plan_of(facts))] == [
        ("/srv/compose/shop/project/db",),
        (),
    ]


def test_a_port_of_a_database_that_the_managers_close_stays_closed():
    text = "services: {db: {image: db, ports: ['5432:5432', '80:80', {target: 6379, mode: host}]}}"
    facts = facts_of({"shop": text})
    in_force = [
        {"target": 5432, "published": 5432, "host_ips": ["127.0.0.1"], "allow": ["cluster"]},
        {"target": 6379, "host_ips": ["127.0.0.1"]},
    ]
    facts.services[0]["Endpoint"] = {"StackyardPortSettings": in_force}
    ports = compose_of(facts)["services"]["db"]["ports"]
    addresses = {one["target"]: one.get("host_ip") for one in ports}
    assert addresses == {5432: "127.0.0.1", 6379: "127.0.0.1", 80: None}


def test_no_port_is_open_to_more_clients_than_in_the_cluster():
    text = """
        services:
          web:
            image: web
            ports:
              - "80:80"
              - "10.0.0.1:81:81"
              - "10.0.0.2:82:82"
              - {target: 83, published: "83", x-allow: [10.0.0.0/8]}
              - "84"
            deploy: {replicas: 2}
    """
    facts = facts_of({"shop": text}, addresses=frozenset({"10.0.0.1"}))
    facts.services[0]["Endpoint"] = {"Ports": [{"TargetPort": 84, "PublishedPort": 30000}]}
    web = compose_of(facts)["services"]["web"]
    assert {one["published"]: one.get("host_ip") for one in web["ports"]} == {
        "80": None,
        "81": "10.0.0.1",
        "82": "127.0.0.1",
        "83": "127.0.0.1",
        "30000": None,
    }
    assert "deploy" not in web
    said = "\n".join(what_ends(plan_of(facts)))
    assert "port 82 of web is published only on 127.0.0.1, as h1 does not have" in said
    assert "port 83 of web is published only on 127.0.0.1, as Compose has no x-allow" in said


def test_compose_up_starts_no_schedule_job_or_stopped_service():
    text = """
        services:
          web: {image: i, depends_on: {seed: {condition: service_completed_successfully}, idle: {condition: service_started}}}
          seed: {image: i, deploy: {mode: replicated-job}}
          reset: {image: i, deploy: {mode: replicated-job}}
          migrate: {image: i, restart: "no"}
          nightly: {image: i, x-stack: {schedule: "@daily"}}
          idle: {image: i}
        jobs:
          wipe: {image: i, triggers: {manual: true}}
    """
    facts = facts_of({"shop": text}, ended={"shop_migrate", "shop_seed", "shop_reset"})
    specs = {one["ID"]: one["Spec"] for one in facts.services}
    stop_spec(specs["shop_idle"])
    before = compose_of(facts)
    services = before["services"]
    assert {name for name in services if "profiles" in services[name]} == {
        "reset",
        "nightly",
        "idle",
        "wipe",
    }
    assert "runs the job wipe only when you ask" in "".join(what_ends(plan_of(facts)))
    assert set(services["web"]["depends_on"]) == {"seed"}
    assert [one.name for one in plan_of(facts).replicas if one.life == "serves"] == ["web"]
    interim_stop_spec(specs["shop_web"])
    assert compose_of(facts) == before


def test_a_pre_start_step_becomes_a_service_that_runs_first():
    text = """
        services:
          web:
            image: web
            environment: {A: "1", B: "2"}
            ports: ["80:80"]
            pre_start:
              - {command: [migrate], environment: {B: "3"}}
              - {command: [warm], image: tools, privileged: true}
    """
    services = compose_of(facts_of({"shop": text}))["services"]
    first = services["web-pre-start-1"]
    second = services["web-pre-start-2"]
    assert (first["command"], first["environment"]) == (["migrate"], {"A": "1", "B": "3"})
    assert (first["restart"], first["networks"], first.get("ports")) == (
        "no",
        {"default": None},
        None,
    )
    assert (second["image"], second["privileged"]) == ("tools:latest", True)
    assert set(second["depends_on"]) == {"web-pre-start-1"}
    assert set(services["web"]["depends_on"]) == {"web-pre-start-1", "web-pre-start-2"}


def test_settings_get_the_form_that_compose_takes():
    text = """
        services:
          web:
            image: web
            entrypoint: []
            tmpfs: ["/tmp:exec,size=1024"]
            security_opt: ['seccomp={"defaultAction": "SCMP_ACT_ALLOW"}']
            healthcheck: {test: [CMD, "true"], start_period: 1m, start_interval: 1s}
            networks: {fixed: {ipv4_address: 172.30.0.5}, proxy: }
          agent: {image: agent, network_mode: host}
        networks:
          fixed: {internal: true, ipam: {config: [{subnet: 172.30.0.0/24}]}}
          proxy: {external: true}
    """
    project = project_of(plan_of(facts_of({"shop": text})), Chosen())
    web = project.compose["services"]["web"]
    assert web["entrypoint"] == []
    assert web["tmpfs"] == ["/tmp:exec,size=1024"]
    assert web["security_opt"] == ["seccomp=./seccomp-web.json"]
    assert project.files == {"seccomp-web.json": '{"defaultAction": "SCMP_ACT_ALLOW"}'}
    assert "start_interval" not in web["healthcheck"]
    assert web["networks"]["fixed"]["ipv4_address"] == "172.30.0.5"
    assert project.compose["services"]["agent"]["network_mode"] == "host"
    assert project.compose["networks"] == {
        "fixed": {
            "name": "shop_fixed",
            "internal": True,
            "ipam": {"config": [{"subnet": "172.30.0.0/24"}]},
        },
        "proxy": {"name": "proxy", "external": True},
    }


def test_a_companion_still_finds_the_proxy_that_it_knows_by_name():
    text = """
        services:
          proxy: {image: nginx-proxy, container_name: front}
          acme: {image: acme-companion, environment: {NGINX_PROXY_CONTAINER: front}}
    """
    proxy = compose_of(facts_of({"shop": text}))["services"]["proxy"]
    assert proxy["labels"]["com.github.nginx-proxy.nginx"] == "true"


def test_lost_backups_and_data_that_stays_behind_are_named():
    text = """
        services: {db: {image: db, volumes: [data:/data]}}
        volumes: {data: {x-stack: {backups: 1}}}
    """
    unused = volume("shop_old", "h2", Labels={"com.docker.stack.namespace": "shop"})
    said = what_ends(plan_of(facts_of({"shop": text}, [volume("shop_data"), unused])))
    assert said[0].startswith("Compose takes no backups of shop")
    assert said[1:] == ["no service mounts the volume shop_old, so it stays on h2"]
