"""A stack exported as a compose file is the same stack."""

import base64
from copy import deepcopy

import pytest

from stack.compose.yaml_output import write_yaml
from stack.deploy.planning.plan import comparable
from stack.translate.stack_spec import StackSpec, stack_spec
from stack.translate.to_compose import Imported, to_compose
from tests.unit.stack.project import load_texts

FILES = {
    "settings that Docker Swarm lacks": """
        services:
          vpn:
            image: vpn
            privileged: true
            pid: host
            cpuset: "0-1"
            cpu_shares: 512
            mem_swappiness: 0
            domainname: example.test
            devices: [/dev/net/tun, "/dev/sda:/dev/xvda:r"]
            blkio_config: {weight: 300, device_read_bps: [{path: /dev/sda, rate: 1mb}]}
            security_opt: [apparmor=unconfined, "label=type:spc_t", 'seccomp={"a": 1}', other]
            deploy: {resources: {reservations: {devices: [{capabilities: [gpu], count: all}]}}}
    """,
    "settings": """
        services:
          web:
            image: "registry:5000/web:1"
            entrypoint: [sh, -c]
            command: ["echo $$HOME; sleep 1"]
            environment: {A: "1", PRICE: "5$$", EMPTY: ""}
            labels: {x: "y"}
            hostname: h
            user: "7"
            working_dir: /srv
            stop_signal: SIGINT
            stop_grace_period: 1m30s
            init: false
            tty: true
            stdin_open: true
            read_only: true
            cap_add: [NET_ADMIN]
            group_add: [audio]
            sysctls: {net.core.somaxconn: "128", kernel.domainname: "a$$b"}
            extra_hosts: {one: 10.0.0.1}
            dns: [10.0.0.53]
            dns_search: [example.net]
            ulimits: {nofile: {soft: 10, hard: 20}}
            security_opt: ["no-new-privileges"]
            oom_score_adj: 5
            logging: {driver: json-file, options: {max-size: 1m, tag: "$$HOME"}}
            healthcheck:
              test: [CMD-SHELL, "test $$A"]
              interval: 5s
              timeout: 1500ms
              start_period: 1m
              retries: 3
    """,
    "deploy": """
        services:
          web:
            image: i
            ports: [{target: 80, published: 8080, mode: host}, {target: 53, protocol: udp, mode: host}]
            deploy:
              replicas: 3
              labels: {route: "a$$b"}
              endpoint_mode: dnsrr
              update_config: {parallelism: 2, delay: 1s, order: start-first, failure_action: rollback,
                              monitor: 9s, max_failure_ratio: 0.25}
              rollback_config: {parallelism: 0}
              restart_policy: {condition: on-failure, delay: 0s, max_attempts: 3, window: 1m}
              placement: {constraints: [node.role == worker], preferences: [{spread: node.labels.z}],
                          max_replicas_per_node: 2}
              resources:
                limits: {cpus: "0.25", memory: 64M, pids: 7}
                reservations: {memory: 32M,
                  generic_resources: [{discrete_resource_spec: {kind: gpu, value: 2}}]}
    """,
    "ports": """
        services:
          web:
            image: i
            ports:
              - "127.0.0.1:8081:80"
              - "10.0.0.1:8081:80"
              - "8082:80/udp"
              - {target: 81, published: 8083, x-hide-client: true}
              - {target: 81, published: 8099, host_ip: "::", x-allow: [cluster, 10.0.0.0/8]}
              - {target: 82, published: 8084, mode: host, host_ip: "::1"}
    """,
    "modes": """
        services:
          everywhere: {image: i, deploy: {mode: global}}
          job: {image: i, deploy: {mode: replicated-job, replicas: 4}}
          jobs: {image: i, deploy: {mode: global-job}}
          none: {image: i, deploy: {replicas: 0}}
          host: {image: i, network_mode: host}
          alone: {image: i, network_mode: bridge, ports: ["80:80"]}
    """,
    "details": """
        services:
          web:
            image: i
            ports: [{name: http, target: 80, published: 80}]
            networks: {front: {driver_opts: {a: b}}}
            configs: [conf]
            volumes:
              - {type: volume, source: data, target: /data, volume: {subpath: web}}
              - {type: bind, source: /a, target: /a, bind: {recursive: disabled}, consistency: cached}
              - {type: bind, source: /b, target: /b, bind: {recursive: writable, propagation: rslave}}
              - {type: bind, source: /c, target: /c, bind: {recursive: readonly}}
              - {type: tmpfs, target: /tmp, tmpfs: {size: 1m, mode: 0700}}
        configs: {conf: {content: "{{.Node.Hostname}}", template_driver: golang, labels: {a: b}}}
        networks: {front: }
        volumes: {data: {labels: {a: b}}}
    """,
    "names and addresses": """
        services:
          web:
            image: i
            container_name: counter
            networks: {front: {ipv4_address: 10.5.0.2}}
        networks:
          front: {ipam: {config: [{subnet: 10.5.0.0/24, ip_range: 10.5.0.128/25}]}}
    """,
    "storage": """
        services:
          web:
            image: i
            deploy: {replicas: 2}
            volumes:
              - uploads:/uploads
              - cache:/cache
              - {type: bind, source: /srv/a, target: /a, x-stack: {same_on_all_nodes: true}}
              - /srv/b:/b
          db: {image: i, volumes: ["rows:/rows"]}
        volumes:
          uploads: {x-stack: {shared: true, backups: 1, every: 15m, verify: false}}
          cache: {x-stack: {scratch: true}}
          rows: {external: true, x-stack: {offsite: true, dump: [sh, -c, "a $$B"], restore: c}}
    """,
    "references": """
        services:
          web:
            image: i
            secrets: [pass, {source: outer, target: /o, uid: "7", gid: "8", mode: 0400}]
            configs: [{source: conf, target: /etc/conf}]
            networks: {front: {aliases: [www]}, outside: }
            volumes:
              - data:/data
              - {type: volume, source: nfs, target: /nfs, read_only: true, volume: {nocopy: true}}
              - /var/log:/logs:ro
              - shared:/shared
              - {type: tmpfs, target: /tmp, tmpfs: {size: 1m, mode: 0700}}
              - {type: volume, source: data, target: /part, volume: {subpath: a/b, labels: {m: "n"}}}
          db: {image: i}
        secrets: {pass: {external: true, name: st_pass}, outer: {external: true}}
        configs: {conf: {content: "text with $$ and\\nlines", template_driver: golang, labels: {a: b}}}
        networks: {front: {internal: true, driver_opts: {encrypted: "", other: "$${x}"}, labels: {a: b}},
                   outside: {external: true}}
        volumes: {shared: {external: true}, data: {labels: {keep: "$$1"}}, nfs: {driver: local, driver_opts: {type: nfs, o: "addr=$$x"}}}
    """,
}


def as_stored(stack: StackSpec) -> tuple[list[dict], list[dict], dict[str, dict]]:
    """Specs, networks and configs as a cluster shows them."""
    networks = [
        {**request, "Id": f"id-{request['Name']}", "Scope": "swarm"} for request in stack.networks
    ]
    networks += [{"Id": f"id-{n}", "Name": n, "Scope": "swarm"} for n in stack.external_networks]
    ids = {network["Name"]: network["Id"] for network in networks}
    specs = deepcopy(list(stack.services))
    for spec in specs:
        for attachment in spec["TaskTemplate"]["Networks"]:
            attachment["Target"] = ids.get(attachment["Target"], attachment["Target"])
    configs = {request["Name"]: {"Spec": request} for request in stack.configs}
    return specs, networks, configs


def written_back(text: str) -> tuple[StackSpec, Imported]:
    stack = stack_spec(load_texts(text, stack="st").compose)
    return stack, to_compose("st", *as_stored(stack))  # type: ignore[arg-type]


def readable(imported: Imported) -> str:
    """The file, with the contents of its configs in it."""
    compose = deepcopy(imported.compose)
    for config in (compose.get("configs") or {}).values():
        content = imported.files[config.pop("file").removeprefix("./")].decode()
        config["content"] = content.replace("$", "$$")
    return write_yaml(compose)


@pytest.mark.parametrize("name", FILES)
def test_an_exported_stack_translates_to_the_same_stack(name: str) -> None:
    stack, imported = written_back(FILES[name])
    assert imported.notes == ()
    again = stack_spec(load_texts(readable(imported), stack="st").compose)
    before = {spec["Name"]: comparable(spec, {}) for spec in stack.services}
    assert {spec["Name"]: comparable(spec, {}) for spec in again.services} == before
    assert again.configs == stack.configs
    assert sorted(again.external_networks) == sorted(stack.external_networks)
    for request in stack.networks:
        [same] = [one for one in again.networks if one["Name"] == request["Name"]]
        assert {key: value for key, value in same.items() if value} == {
            key: value for key, value in request.items() if value
        }


def test_settings_that_a_file_cannot_have_give_a_warning() -> None:
    spec = {
        "Name": "st_web",
        "Labels": {"com.stackyard.ext": '{"container":{"later":true},"ports":[]}'},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "i",
                "Privileges": {"CredentialSpec": {"File": "f"}},
                "Mounts": [
                    {"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"Options": [["noexec"]]}}
                ],
                "NewMember": 1,
            }
        },
    }
    imported = to_compose("st", [spec], [], {})
    assert imported.notes == (
        "services.web: ContainerSpec.NewMember is not in the file",
        "services.web: ContainerSpec.Privileges.CredentialSpec is not in the file",
        "services.web: options of the tmpfs at /t are not in the file",
        "services.web: settings of Stackyard's own label are not in the file: container",
    )


def test_secrets_are_not_exported_and_binary_configs_become_files() -> None:
    spec = {
        "Name": "st_web",
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": "i",
                "Secrets": [{"SecretName": "st_pass", "SecretID": "s", "File": {"Name": "pass"}}],
                "Configs": [{"ConfigName": "st_c", "ConfigID": "c", "File": {"Name": "/c"}}],
            }
        },
    }
    config = {"Spec": {"Name": "st_c", "Data": base64.b64encode(b"\0\xff").decode()}}
    imported = to_compose("st", [spec], [], {"st_c": config})  # type: ignore[dict-item]
    assert imported.compose["secrets"] == {"pass": {"external": True, "name": "st_pass"}}
    assert imported.files == {"configs/st_c": b"\0\xff"}
