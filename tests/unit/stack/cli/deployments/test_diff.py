"""`stack diff` and saved plans; neither shows a secret."""

import json
import random
from pathlib import Path

import pytest

from stack.engine_api.redaction import without_values
from tests.unit.stack.cli.command_line import Cli

FILE = """
services:
  web:
    image: i:1
    environment: {A: 'one', PASS: canary-in-env}
    secrets: [pass]
    configs: [conf]
    networks: [front]
    extra_hosts: {one: 10.0.0.1, two: 10.0.0.2}
    deploy: {replicas: 2}
  db: {image: i, labels: {a: b}, networks: [front]}
secrets: {pass: {environment: SECRET}}
configs: {conf: {content: canary-in-config}}
networks: {front: }
"""
DEPLOY = ("deploy", "--stable", "0")


@pytest.fixture
def shop(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> Cli:
    monkeypatch.setenv("SECRET", "canary-in-secret")
    Path("docker-compose.yml").write_text(FILE)
    return cli


def change(old: str, new: str) -> None:
    file = Path("docker-compose.yml")
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def test_an_empty_cluster_gets_everything(shop: Cli) -> None:
    assert shop("diff", code=10).splitlines() == [
        "+ network shop_front: create",
        "+ secret shop_pass: create",
        "+ config shop_conf: create",
        "+ service shop_web: create",
        "+ service shop_db: create",
    ]
    assert shop.engine.requests == []


def test_a_network_that_cannot_be_changed_gives_a_warning(shop: Cli) -> None:
    shop(*DEPLOY)
    change("networks: {front: }", "networks: {front: {internal: true}}")
    assert shop("diff") == ""
    said = (
        "warning: network shop_front stays not internal: networks cannot be changed; give it "
        "another name, or remove the stack first\n"
    )
    assert shop.err == said
    shop(*DEPLOY)
    assert said in shop.err


def test_an_unchanged_stack_has_no_differences(shop: Cli) -> None:
    shop(*DEPLOY)
    assert shop("diff") == "stack shop: no changes\n"
    assert shop("deploy", "--dry-run") == "stack shop: no changes\n"
    assert json.loads(shop("diff", "--format", "json")) == []
    assert shop.engine.requests == []


def test_changed_fields_and_restarts_are_shown(shop: Cli) -> None:
    shop(*DEPLOY, "--resolve-image", "never")
    change("i:1", "i:2")
    change("replicas: 2", "replicas: 3")
    change("'one'", "'two'")
    out = shop("deploy", "--dry-run", "--resolve-image", "never", code=10)
    because = "TaskTemplate.ContainerSpec.Env.A, TaskTemplate.ContainerSpec.Image"
    assert out.splitlines() == [
        "~ service shop_web: update",
        '    ~ Labels.com.docker.stack.image: "i:1" -> "i:2"',
        "    ~ Mode.Replicated.Replicas: 2 -> 3",
        "    ~ TaskTemplate.ContainerSpec.Env.A: (not shown) -> (not shown)",
        '    ~ TaskTemplate.ContainerSpec.Image: "i:1" -> "i:2"',
        f"    restarts shop_web.1@alpha, shop_web.2@alpha: {because}",
    ]
    assert shop.engine.requests == []


def test_a_changed_list_is_shown_item_by_item_and_whole_in_json(shop: Cli) -> None:
    keys = "volumes: ['/a:/a', '/b:/b', '/c:/c'], command: [serve, -a, -b, --password=canary]"
    change("db: {image: i,", f"db: {{image: i, {keys},")
    shop(*DEPLOY)
    change("'/b:/b', '/c:/c'", "'/other:/b', '/d:/d'")
    change("-a, -b", "-x, -a")
    lines = shop("diff", code=10).replace("TaskTemplate.ContainerSpec.", "").splitlines()
    assert [line.strip() for line in lines[1:-1]] == [
        '+ Args[1]: "-x"',
        '- Args[2]: "-b"',
        '~ Mounts[/b].Source: "/b" -> "/other"',
        '- Mounts[/c]: {"Source": "/c", "Target": "/c", "Type": "bind"}',
        '+ Mounts[/d]: {"Source": "/d", "Target": "/d", "Type": "bind"}',
    ]
    (service,) = json.loads(shop("diff", "--format", "json", code=10))
    assert [(len(one["before"]), len(one["after"])) for one in service["fields"]] == [
        (4, 4),
        (3, 3),
    ]
    shop(*DEPLOY)
    change("canary]", "canary2]")
    change("'/a:/a', '/other:/b'", "'/other:/b', '/a:/a'")
    assert "Args: (not shown) -> (not shown)" in shop("diff", code=10)
    assert "Mounts: the order has changed" in shop.out
    assert "canary" not in shop.out


def test_a_change_without_restarts_shows_none(shop: Cli) -> None:
    shop(*DEPLOY)
    change("replicas: 2", "replicas: 1")
    assert "restarts" not in shop("diff", code=10)


def test_a_changed_secret_updates_only_its_users_and_is_not_shown(shop: Cli, monkeypatch: pytest.MonkeyPatch) -> None:  # fmt: skip
    shop(*DEPLOY)
    monkeypatch.setenv("SECRET", "canary-in-secret-2")
    change("canary-in-config", "canary-in-config-2")
    changes = json.loads(shop("diff", "--format", "json", code=10))
    assert [(one["action"], one["kind"]) for one in changes] == [
        ("create", "secret"),
        ("create", "config"),
        ("update", "service"),
    ]
    assert changes[2]["name"] == "shop_web"
    assert len(changes[2]["restarts"]) == 2
    assert "canary" not in shop.out


def test_removals_are_shown_and_count_only_with_prune(shop: Cli) -> None:
    shop(*DEPLOY)
    change("  db: {image: i, labels: {a: b}, networks: [front]}\n", "")
    assert shop("diff").splitlines()[0] == "- service shop_db: remove (only with --prune)"
    assert shop("diff", "--prune", code=10) == "- service shop_db: remove\n"


def test_a_plan_can_be_deployed_while_the_stack_is_unchanged(shop: Cli) -> None:
    shop("diff", "-o", "plan.json", code=10)
    assert "canary" not in Path("plan.json").read_text()
    shop(*DEPLOY, "--plan", "plan.json")
    assert "POST /services/create" in shop.engine.requests
    shop(*DEPLOY, "--plan", "plan.json", code=1)
    assert "has changed since the plan was made: service shop_db is new" in shop.err
    assert shop.engine.requests == []


def test_a_plan_does_not_depend_on_where_the_files_say_something(shop: Cli) -> None:
    change("db: {image: i,", "db: {image: i, pull_policy: daily, dns: a.test,")
    shop("diff", "-o", "plan.json", code=10)
    assert "warning: docker-compose.yml:11: services.db." in shop.err
    moved = Path("docker-compose.yml").rename("moved.yml")
    moved.write_text(f"# a comment\n{moved.read_text()}")
    shop(*DEPLOY, "-c", str(moved.absolute()), "--plan", "plan.json")


def test_a_plan_for_a_changed_stack_or_file_is_refused(shop: Cli) -> None:
    shop(*DEPLOY)
    change("i:1", "i:2")
    shop("diff", "-o", "plan.json", code=10)
    change("i:2", "i:3")
    shop(*DEPLOY, "--plan", "plan.json", code=1)
    assert "the compose files, their variables" in shop.err
    change("i:3", "i:2")
    for service in shop.engine.services.values():
        service["Version"] = {"Index": 99}
    shop(*DEPLOY, "--plan", "plan.json", code=1)
    assert "service shop_web was changed" in shop.err
    assert shop.engine.requests == []
    shop(*DEPLOY, "--plan", "plan.json", "other", code=1)
    assert "the plan is for stack shop, not other" in shop.err


def test_an_invalid_plan_is_rejected(shop: Cli) -> None:
    shop("deploy", "--plan", "nowhere.json", code=2)
    Path("plan.json").write_text("{}")
    shop("deploy", "--plan", "plan.json", code=2)
    assert "plan.json: not a plan" in shop.err


def test_the_order_of_keys_does_not_matter(shop: Cli) -> None:
    shop(*DEPLOY)
    file = {
        "services": {
            "web": {
                "image": "i:1",
                "environment": {"A": "one", "PASS": "canary-in-env"},
                "secrets": ["pass"],
                "configs": ["conf"],
                "networks": ["front"],
                "extra_hosts": {"one": "10.0.0.1", "two": "10.0.0.2"},
                "deploy": {"replicas": 2},
            },
            "db": {"image": "i", "labels": {"a": "b"}, "networks": ["front"]},
        },
        "secrets": {"pass": {"environment": "SECRET"}},
        "configs": {"conf": {"content": "canary-in-config"}},
        "networks": {"front": None},
    }
    rng = random.Random(7)
    for _ in range(20):
        Path("docker-compose.yml").write_text(json.dumps(shuffled(file, rng)))
        shop(*DEPLOY)
        assert shop.engine.requests == []


def shuffled(value: object, rng: random.Random) -> object:
    """The same with the keys of all maps in another order."""
    if not isinstance(value, dict):
        return value
    items = list(value.items())
    rng.shuffle(items)
    return {key: shuffled(member, rng) for key, member in items}


def test_passwords_in_commands_and_labels_are_not_shown_and_plans_are_private(shop: Cli) -> None:
    shop(*DEPLOY)
    command = "[redis-server, --requirepass, canary-1, --token=canary-2, --port, '6379']"
    change(
        "image: i:1", f"image: i:1\n    command: {command}\n    labels: {{x.password: canary-3}}"
    )
    Path("plan.json").write_text("an old one")
    Path("plan.json").chmod(0o644)
    out = shop("diff", "-o", "plan.json", code=10)
    assert "--requirepass" in out
    assert "6379" in out
    for text in (out, shop("diff", "--format", "json", code=10), Path("plan.json").read_text()):
        assert "canary" not in text
        assert "(not shown)" in text
    assert Path("plan.json").stat().st_mode & 0o777 == 0o600
    shop(*DEPLOY, "--plan", "plan.json")


def test_a_changed_hook_is_shown_without_its_variables(shop: Cli) -> None:
    shop(*DEPLOY)
    hook = "pre_stop: [{command: bye, environment: {COLOUR: canary-in-hook}}]"
    change("secrets: [pass]", f"secrets: [pass]\n    {hook}")
    found = shop("diff", code=10)
    assert "+ Labels.com.stackyard.ext.pre_stop[0]: " in found
    assert "Labels.com.stackyard.ext.pre_stop" in found.splitlines()[-1], "new tasks, and why"
    assert "canary" not in found


def test_a_changed_secret_is_one_line_with_its_names(shop: Cli, monkeypatch) -> None:
    shop(*DEPLOY)
    monkeypatch.setenv("SECRET", "another")
    [line] = (one for one in shop("diff", code=10).splitlines() if "~ TaskTemplate" in one)
    assert line.startswith('    ~ TaskTemplate.ContainerSpec.Secrets[pass]: "shop_pass" -> "shop_p')
    assert "{" not in shop.out


EVERY_PLACE_OF_A_COMMAND = """
services:
  db:
    image: i
    entrypoint: COMMAND
    command: COMMAND
    healthcheck: {test: CHECK}
    pre_start: [{command: CHECK}]  # a step leaves out what is as in its service
    post_start: [{command: COMMAND}]
    pre_stop: [{command: COMMAND}]
    volumes: ["data:/data"]
volumes:
  data: {x-stack: {backups: 1, dump: COMMAND, restore: COMMAND}}
"""


@pytest.mark.parametrize("in_shell", [False, True])
@pytest.mark.parametrize(
    "line",
    [
        "mysql -pcanary",
        "mysqldump --all-databases -u root -pcanary",
        "dump --password canary",
        "dump --password=canary",
        "mongorestore -p canary",
        "redis-cli -a canary",
        "pg_dump postgres://me:canary@db/shop",
    ],
)
def test_no_place_of_a_command_shows_a_password_in_a_diff_or_to_viewers(
    shop: Cli, line: str, in_shell: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def with_backups(method, path, *more):
        is_listing = path.endswith("/stackyard/volumes")
        return {"Volumes": (), "Copies": ()} if is_listing else answer(method, path, *more)

    answer = shop.engine.answer
    monkeypatch.setattr(shop.engine, "answer", with_backups)
    shop(*DEPLOY)
    words = ["sh", "-c", line] if in_shell else line.split()
    text = EVERY_PLACE_OF_A_COMMAND.replace("CHECK", json.dumps(["CMD", *words]))
    Path("docker-compose.yml").write_text(text.replace("COMMAND", json.dumps(words)))
    difference = shop("diff", code=10)
    shop(*DEPLOY)
    stored = shop("service", "inspect", "shop_db")
    assert stored.count("canary") == 8
    for shown in (difference, json.dumps(without_values(json.loads(stored)))):
        assert "canary" not in shown
    assert difference.count(line.split(maxsplit=1)[0]) >= 8
