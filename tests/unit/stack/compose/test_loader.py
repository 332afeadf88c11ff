"""Compose files are loaded into the model, with warnings and errors."""

from pathlib import Path

import pytest

from stack.compose.types import Healthcheck, Mount, Port, Resources, RestartPolicy, UpdateConfig
from stack.errors import ComposeError, UsageError
from tests.unit.stack.project import load_texts

SECOND = 10**9


def service(body: str, **environment: str):
    loaded = load_texts(f"services:\n  web:\n    image: i\n{indent(body)}", environment=environment)
    return loaded.compose.services[0]


def indent(body: str) -> str:
    return "\n".join(f"    {line}" for line in body.splitlines())


def notices(*texts: str, **environment: str) -> list[str]:
    return [str(one) for one in load_texts(*texts, environment=environment).notices]


def error(*texts: str) -> str:
    with pytest.raises(ComposeError) as caught:
        load_texts(*texts)
    assert caught.value.exit_code == 2
    return str(caught.value)


def test_all_keys_of_a_service_are_read() -> None:
    web = service(
        """
command: sh -c "echo $$X"
entrypoint: [/init, '5']
environment: {A: 1, B: true, C: 1.50, D: "$X"}
labels: [a=1, b]
working_dir: /w
user: '1000'
hostname: h
stop_grace_period: 1m
stop_signal: SIGINT
init: false
tty: yes
stdin_open: "true"
read_only: true
healthcheck: {test: curl x, interval: 5s, timeout: 1s, retries: 3, start_period: 2s, start_interval: 1s}
ports: [{target: 80, published: "8080", mode: host, protocol: udp}]
""",
        X="x",
    )
    assert web.command == ("sh", "-c", "echo $X")
    assert web.entrypoint == ("/init", "5")
    assert web.environment == {"A": "1", "B": "true", "C": "1.5", "D": "x"}
    assert web.labels == {"a": "1", "b": ""}
    assert (web.working_dir, web.user, web.hostname) == ("/w", "1000", "h")
    assert (web.stop_grace_period, web.stop_signal) == (60 * SECOND, "SIGINT")
    assert (web.init, web.tty, web.stdin_open, web.read_only) == (False, True, True, True)
    assert web.healthcheck == Healthcheck(
        test=("CMD-SHELL", "curl x"),
        interval=5 * SECOND,
        timeout=SECOND,
        retries=3,
        start_period=2 * SECOND,
        start_interval=SECOND,
    )
    assert web.ports == (Port(target=80, published=8080, protocol="udp", mode="host"),)


def test_the_deploy_section_is_read() -> None:
    deploy = service(
        """
deploy:
  replicas: "3"
  labels: {x: 1}
  endpoint_mode: DNSRR
  placement:
    constraints: [node.role == worker, "node.labels.zone!=a"]
    preferences: [{spread: node.labels.zone}]
    max_replicas_per_node: 2
  resources:
    limits: {cpus: 0.5, memory: 50M, pids: 10}
    reservations: {memory: 1g}
  restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 1m}
  update_config: {delay: 10s, order: start-first}
"""
    ).deploy
    assert (deploy.replicas, deploy.labels, deploy.endpoint_mode) == (3, {"x": "1"}, "dnsrr")
    assert deploy.placement.constraints == ("node.role == worker", "node.labels.zone!=a")
    assert deploy.placement.spread_over == ("node.labels.zone",)
    assert deploy.placement.max_replicas_per_node == 2
    assert deploy.limits == Resources(nano_cpus=5 * 10**8, memory_bytes=50 * 2**20, pids=10)
    assert deploy.reservations == Resources(memory_bytes=2**30)
    assert deploy.restart_policy == RestartPolicy(
        condition="on-failure", delay=5 * SECOND, max_attempts=3, window=60 * SECOND
    )
    assert deploy.update_config == UpdateConfig(
        parallelism=1, delay=10 * SECOND, max_failure_ratio=0.0, order="start-first"
    )


@pytest.mark.parametrize(
    ("text", "policy"),
    [
        ("always", RestartPolicy(condition="any")),
        ("unless-stopped", RestartPolicy(condition="any")),
        ("on-failure", RestartPolicy(condition="on-failure")),
        ("on-failure:3", RestartPolicy(condition="on-failure", max_attempts=3)),
        ('"no"', RestartPolicy(condition="none")),
        ("no", RestartPolicy(condition="none")),
    ],
)
def test_restart_becomes_the_restart_policy(text: str, policy: RestartPolicy) -> None:
    assert service(f"restart: {text}").deploy.restart_policy == policy


def test_volumes_and_tmpfs_become_mounts_in_order() -> None:
    loaded = load_texts(
        """
        services:
          web:
            image: i
            volumes: [data:/d:ro, ./x:/x, ~/y:/y, /anon, {type: tmpfs, target: /t, tmpfs: {size: 1m}}]
        volumes: {data: }
        """
    )
    mounts = loaded.compose.services[0].mounts
    assert mounts[1].project.is_relative
    assert mounts[2].project.home == "/home/u"
    assert mounts == (
        Mount(type="volume", source="data", target="/d", read_only=True),
        Mount(type="bind", source="/srv/shop/x", target="/x", project=mounts[1].project),
        Mount(type="bind", source="/home/u/y", target="/y", project=mounts[2].project),
        Mount(type="volume", target="/anon"),
        Mount(type="tmpfs", target="/t", size=2**20),
    )


def test_unused_networks_are_left_out() -> None:
    loaded = load_texts(
        """
        services:
          a: {image: i, networks: [front]}
          b: {image: i}
        networks: {front: {attachable: true}, unused: {}, }
        """
    )
    assert set(loaded.compose.networks) == {"front", "default"}
    assert loaded.compose.networks["front"].attachable


def test_a_variable_without_a_value_is_taken_from_the_environment_or_left_out() -> None:
    text = "services: {web: {image: i, environment: [A, B, C=]}}"
    loaded = load_texts(text, environment={"A": "1"})
    assert loaded.compose.services[0].environment == {"A": "1", "C": ""}
    assert loaded.notices == ()


def test_a_variable_name_with_a_trailing_blank_is_rejected() -> None:
    text = "services: {web: {image: i, %s}}"
    assert error(text % 'environment: ["DB_HOST = db"]') == (
        "a.yml:1: services.web.environment: variable 'DB_HOST ' ends with a blank: "
        "write DB_HOST=VALUE"
    )
    assert "ends with a blank" in error(text % 'build: {args: ["A = b"]}')
    loaded = load_texts(text % 'labels: ["traefik.enable = true"], environment: {" A": b}')
    assert loaded.compose.services[0].labels == {"traefik.enable ": " true"}
    assert [str(one) for one in loaded.notices] == [
        (
            "a.yml:1: services.web.labels: blanks belong to the name 'traefik.enable ': "
            "write traefik.enable=VALUE"
        ),
        "a.yml:1: services.web.environment: blanks belong to the name ' A': write A=VALUE",
    ]


@pytest.mark.parametrize(
    "mounts",
    [
        "volumes: ['data:/cache']\n    tmpfs: [/run, /cache]",
        "volumes: [{type: bind, source: /x, target: /cache}]\n    tmpfs: [/run, '/cache/:size=1m']",
        "tmpfs: [/cache, '/cache:size=1m']",
    ],
)
def test_a_path_can_be_mounted_only_once(mounts: str) -> None:
    text = f"services:\n  web:\n    image: i\n    {mounts}\nvolumes: {{data: }}\n"
    message = error(text)
    assert "tmpfs[1]: /cache" in message
    assert "is already mounted by" in message
    assert message.count("a.yml:") == 2


def test_empty_files_are_skipped() -> None:
    web = "services: {web: {image: i}}"
    assert load_texts("# later\n", web, "---\n").compose == load_texts(web).compose
    assert error("# a", "") == "a.yml, b.yml: all files are empty"


@pytest.mark.parametrize("value", ["[A]", '{B: "x$A"}'])
def test_a_variable_that_is_not_text_is_rejected_where_it_is_used(value: str) -> None:
    environment = {"A": b"caf\xe9".decode(errors="surrogateescape")}
    load_texts("services: {web: {image: i}}", environment=environment)
    with pytest.raises(
        ComposeError, match=r"^a.yml:1: services.web.environment.[AB]: not valid UTF-8"
    ):
        load_texts(
            f"services: {{web: {{image: i, environment: {value}}}}}", environment=environment
        )


def test_a_secret_from_a_variable_may_be_binary() -> None:
    text = "{services: {a: {image: i, secrets: [s]}}, secrets: {s: {environment: A}}}"
    environment = {"A": b"\xff\x01".decode(errors="surrogateescape")}
    assert load_texts(text, environment=environment).compose.secrets["s"].content == b"\xff\x01"


@pytest.mark.parametrize(
    ("stack", "environment", "text", "name"),
    [
        ("Asked", {"COMPOSE_PROJECT_NAME": "env"}, "name: file", "Asked"),
        ("", {"COMPOSE_PROJECT_NAME": "env"}, "name: file", "env"),
        ("", {"X": "My App!"}, "name: $X", "myapp"),
        ("", {}, "", "shop"),
    ],
)
def test_the_stack_name_comes_from_option_environment_or_file(
    stack: str, environment: dict[str, str], text: str, name: str
) -> None:
    body = f"{text}\nservices: {{web: {{image: 'i:$COMPOSE_PROJECT_NAME'}}}}"
    compose = load_texts(body, environment=environment, stack=stack).compose
    assert compose.name == name
    assert compose.services[0].image == f"i:{name}"


@pytest.mark.parametrize("name", ["a b", "docker-compose.yml"])
def test_an_invalid_stack_name_is_rejected(name: str) -> None:
    with pytest.raises(
        UsageError, match=f"invalid stack name '{name}': .*compose files are given with -c"
    ):
        load_texts("services: {web: {image: i}}", stack=name)


STORED = "stored with the service, but has no effect yet"


def test_every_key_that_is_not_applied_gives_a_warning() -> None:
    assert notices(
        """\
        version: "3.8"
        x-anything: 1
        services:
          web:
            image: i
            hostname: $NO
            build: .
            devices: [/dev/x]
            depends_on: [db]
            expose: [80]
            x-mine: 1
            networks: {default: {interface_name: "eth7"}}
            ports: [{target: 80, mode: host, app_protocol: http}]
            links: [db]
          db: {image: i, logging: {driver: none}, profiles: []}
        """
    ) == [
        "a.yml:6: variable NO is not set, defaulting to an empty string",
        f"a.yml:12: services.web.networks.default.interface_name: {STORED}",
        "a.yml:13: services.web.ports[0].app_protocol: not applied",
    ]


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("imagee: x", "a.yml:4: services.web: unknown key 'imagee' (did you mean 'image'?)"),
        ("replica: 1", "a.yml:4: services.web: unknown key 'replica' (did you mean 'deploy.replicas'?)"),
        ("memory: 1g", "a.yml:4: services.web: unknown key 'memory' (did you mean 'deploy.resources.limits.memory'?)"),
        ("deploy: {replica: 1}", "a.yml:4: services.web.deploy: unknown key 'replica' (did you mean 'replicas'?)"),
        ("secrets: [s]", "a.yml:4: services.web.secrets[0]: undefined secret 's': declare it under secrets:"),
        ("links: [db]\n    depends_on: {}", "a.yml:3: services.web.depends_on.db: undefined service 'db'"),
        ("extends: {service: x}", "a.yml:4: services.web.extends: service 'x' not found in a.yml"),
        (
            "extends: {service: x, file: f.yml}",
            "a.yml:4: services.web.extends.file: file not found: /srv/shop/f.yml",
        ),
        ("image: 'Bad Image'", "a.yml:4: duplicate key 'image' (first on line 3)"),
        ("deploy: {replicas: -1}", "a.yml:4: services.web.deploy.replicas: -1 is below the minimum of 0"),
        ("deploy: {replicas: many}", "a.yml:4: services.web.deploy.replicas: must be an integer, not 'many'"),
        ("deploy: {replicas: true}", "a.yml:4: services.web.deploy.replicas: must be an integer, not true"),
        ("deploy: {mode: twice}", "a.yml:4: services.web.deploy.mode: invalid value 'twice': expected replicated, global, replicated-job or global-job"),
        ("deploy: {mode: global, replicas: 2}", "a.yml:4: services.web.deploy.replicas: a global service"),
        ("scale: 2\n    deploy: {mode: global}", "a.yml:4: services.web.scale: a global service"),
        ("deploy: {mode: global-job, replicas: 2}", "a.yml:4: services.web.deploy.replicas: a global-job service"),
        ("deploy: {mode: global-job, update_config: {}}", "a.yml:4: services.web.deploy.update_config: a global-job has no rolling updates"),
        ("deploy: []", "a.yml:4: services.web.deploy: must be a mapping, not a list"),
        ("stop_grace_period: 10", "a.yml:4: services.web.stop_grace_period: missing unit in duration 10"),
        ("init: '1'", "a.yml:4: services.web.init: must be a boolean, not '1'"),
        ("restart: sometimes", "a.yml:4: services.web.restart: invalid value 'sometimes': expected"),
        ("restart: always:3", "a.yml:4: services.web.restart: invalid value 'always:3': expected"),
        ("healthcheck: {test: [curl, x]}", "a.yml:4: services.web.healthcheck.test: must begin with CMD"),
        ("networks: [front]", "a.yml:4: services.web.networks.front: undefined network 'front'"),
        ("volumes: [data:/d]", "a.yml:4: services.web.volumes[0]: undefined volume 'data'"),
        (
            "network_mode: container:x",
            "a.yml:4: services.web.network_mode: 'container:x' is not supported: the other container may be on another node",
        ),
        ("volumes: {a: b}", "a.yml:4: services.web.volumes: must be a list, not a mapping"),
        ("command: \"a 'b\"", "a.yml:4: services.web.command: unclosed quote '"),
        ("ports: [x]", "a.yml:4: services.web.ports: invalid port 'x': expected"),
        (
            "deploy: {placement: {constraints: [node.zone==a]}}",
            "a.yml:4: services.web.deploy.placement.constraints: invalid constraint 'node.zone==a'",
        ),
        (
            "deploy: {placement: {constraints: [node.color==red]}}",
            "a.yml:4: services.web.deploy.placement.constraints: invalid constraint 'node.color==red': expected one of",
        ),
        ("environment: {A: [1]}", "a.yml:4: services.web.environment.A: must be a string"),
        ("command: [a, 5]", "a.yml:4: services.web.command[1]: must be a string, not a number (5): put it in quotes"),
    ],
)  # fmt: skip
def test_an_invalid_service_gives_one_error_with_its_place(body: str, message: str) -> None:
    assert error(f"services:\n  web:\n    image: i\n    {body}\n").startswith(message)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "a.yml: the file is empty"),
        ("- a\n", "a.yml:1: a compose file must be a mapping with 'services:', not a list"),
        ("name: x\n", "a.yml:1: the project has no services"),
        ("services:\n  web:\n", "a.yml:2: services.web: must be a mapping, not null"),
        ("services:\n  web: {command: x}\n", "a.yml:2: services.web: needs an image or 'build'"),
        ("services:\n  a b: {image: i}\n", "a.yml:2: services: invalid name 'a b': use letters"),
        ("service: {}\n", "a.yml:1: unknown key 'service' (did you mean 'services'?)"),
        ("include: [x]\nservices: {w: {image: i}}\n", "a.yml:1: include[0]: file not found: /srv/shop/x"),
        ("services: {w: {image: i}}\nvolumes: {n: {external: true, driver: local}}\n", "a.yml:2: volumes.n.driver"),
    ],
)  # fmt: skip
def test_an_invalid_file_gives_one_error_with_its_place(text: str, message: str) -> None:
    assert error(text).startswith(message)


def test_the_total_size_of_env_files_is_limited(tmp_path: Path) -> None:
    (tmp_path / "a.env").write_bytes(1024 * 1024 * b"#")
    service = f"{{image: i, env_file: {tmp_path}/a.env}}"
    text = "services: {" + ", ".join(f"web{number}: {service}" for number in range(17)) + "}"
    with pytest.raises(ComposeError, match=r"a\.env: more than 16 MiB in env_file and label_file"):
        load_texts(text)


def test_a_whole_file_cannot_be_reset() -> None:
    assert error("!reset\nservices: {}").startswith("a.yml:1: !reset removes a value")


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("command: [echo, !reset a, b]", "command: must be a list of strings, not of null"),
        ("cap_drop: [!reset ALL]", "cap_drop: must be a list of strings, not of null"),
        ("deploy: {update_config: {max_failure_ratio: .nan}}", "ratio: must be a number, not nan"),
        ("deploy: {update_config: {max_failure_ratio: .inf}}", "ratio: must be a number, not inf"),
    ],
)
def test_a_value_that_the_api_cannot_carry_is_refused(setting: str, message: str) -> None:
    assert error(f"services: {{web: {{image: i, {setting}}}}}").endswith(message)
