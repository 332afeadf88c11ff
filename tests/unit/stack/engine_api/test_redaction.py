"""Which values count as secret and are hidden."""

import json
from typing import Any

import pytest

from cluster.executor.volumes.node_volumes import described
from stack.engine_api.redaction import redacted, without_values
from stack.engine_api.well_known import EXTENSION_LABEL


@pytest.mark.parametrize(
    ("shown", "value"),
    [
        (["--password=(not shown)", "-v"], ["--password=hush", "-v"]),
        (["--requirepass", "(not shown)"], ["--requirepass", "hush"]),
        (["--auth", "--port", "1"], ["--auth", "--port", "1"]),
        ("sh -c 'PGPASSWORD=(not shown) psql'", "sh -c 'PGPASSWORD=hush psql'"),
        ("redis-server --requirepass (not shown) -p 1", "redis-server --requirepass hush -p 1"),
        ("run --token=(not shown) x", 'run --token="hush hush" x'),
        ("postgres://me:(not shown)@db/shop", "postgres://me:hush@db/shop"),
        ("username=u,password=(not shown),rw", "username=u,password=hush,rw"),
        ({"api_key": "(not shown)", "size": "1"}, {"api_key": "hush", "size": "1"}),
        (["mysqladmin", "ping", "-p(not shown)"], ["mysqladmin", "ping", "-phush"]),
        (["redis-cli", "-a", "(not shown)", "ping"], ["redis-cli", "-a", "hush", "ping"]),
        (
            "mariadb-admin -p(not shown) ping || exit 1",
            "mariadb-admin -p'hush hush' ping || exit 1",
        ),
        (["sh", "-c", "mysql -u a -p(not shown) x"], ["sh", "-c", "mysql -u a -phush x"]),
        ("curl -f -u me:(not shown) http://a", "curl -f -u me:hush http://a"),
        ("curl --user-agent a --user 'me:(not shown)' x", "curl --user-agent a --user 'me:hush' x"),
        ("curl -u :(not shown) http://a", "curl -u :hush http://a"),
        (["mysql", "-u", "me", "-p", "shop"], ["mysql", "-u", "me", "-p", "shop"]),
        ("redis-server -p 1 | nc -a b", "redis-server -p 1 | nc -a b"),
        ("--password-file=/run/secrets/pass", "--password-file=/run/secrets/pass"),
        ([{"SecretName": "shop_pass"}], [{"SecretName": "shop_pass"}]),
        ("http://db:80/a@b", "http://db:80/a@b"),
        ("http://[::1]:80/a@b", "http://[::1]:80/a@b"),
        ("//u:(not shown)@h/s", "//u:p@ss@h/s"),
        ("//u:(not shown)@h/s", "//u:p/w@h/s"),
        ("//u@realm:(not shown)@h:1/s", "//u@realm:p//w@h:1/s"),
        ("a://u:(not shown)@h,a://v:(not shown)@i", "a://u:hush@h,a://v:hush@i"),
        ("username=bob%(not shown),rw", "username=bob%hush hush,rw"),
        ("rw,user=work/bob%(not shown)", "rw,user=work/bob%hu%sh"),
        ("http://a/?user=b%40c", "http://a/?user=b%40c"),
        (3, 3),
    ],
)
def test_values_with_a_secret_name_are_hidden(shown: Any, value: Any) -> None:
    assert redacted(value) == shown


def test_a_setting_with_a_secret_name_is_hidden() -> None:
    assert redacted("hush", "splunk-token") == "(not shown)"
    assert redacted("hush", "max-size") == "hush"


def test_secret_parts_of_driver_options_are_hidden() -> None:
    options = {
        "o": "addr=a,username=u,password=hush;hush&hush,password2=hush,vers=3.0",
        "type": "cifs",
        "secretkey": "hush",
        "endpoint": "https://u:hush@s3/x",
    }
    shown = {
        "o": "addr=a,username=u,password=(not shown),password2=(not shown),vers=3.0",
        "type": "cifs",
        "secretkey": "(not shown)",
        "endpoint": "https://u:(not shown)@s3/x",
    }
    driver = {"DriverConfig": {"Name": "local", "Options": options}}
    assert redacted(driver)["DriverConfig"]["Options"] == shown
    assert without_values(driver)["DriverConfig"]["Options"] == shown
    assert dict(described({"Name": "data", "Options": options}).options) == shown


def test_variables_of_a_hook_are_never_shown() -> None:
    steps = [{"environment": {"COLOUR": "red"}, "command": ["a"]}]
    assert redacted(steps, "x.pre_start") == [
        {"environment": {"COLOUR": "(not shown)"}, "command": ["a"]}
    ]


def test_responses_contain_names_without_values() -> None:
    hooks = {"post_start": [{"command": ["run", "--token", "hush"], "environment": {"A": "hush"}}]}
    spec = {
        "Labels": {EXTENSION_LABEL: json.dumps(hooks), "size": "1"},
        "Data": "aHVzaA==",
        "TaskTemplate": {"ContainerSpec": {"Env": ("A=hush", "B"), "Args": ("--auth", "hush")}},
    }
    shown = without_values([spec])
    assert "hush" not in json.dumps(shown)
    assert "aHVzaA" not in json.dumps(shown)
    container = shown[0]["TaskTemplate"]["ContainerSpec"]
    assert container == {"Env": ["A=(not shown)", "B"], "Args": ["(not shown)"]}
    assert shown[0]["Labels"]["size"] == "1"
    assert without_values({EXTENSION_LABEL: "hush {"}) == {EXTENSION_LABEL: "(not shown)"}


@pytest.mark.parametrize(
    "text",
    [
        "x --token=hush",
        "x --token 'hush hush'",
        "x https://me:hush@db/shop",
        "mysql -p'hush hush'",
        "curl -u me:hush http://a",
    ],
)
def test_a_secret_across_the_length_limit_is_hidden_completely(text: str) -> None:
    for before in (*range(8192 - len(text), 8192 + 2, 3), 100_000):
        text_before = "word " * (before // 5) + "." * (before % 5)
        shown = redacted(f"{text_before} {text} and more")
        assert "hush" not in shown
        assert shown.startswith("word word")
        assert shown.endswith("(not shown)")


def test_the_end_of_a_long_command_is_hidden() -> None:
    shown = redacted(["mysql", *["word"] * 3000, "-p", "--password", "hush", "-phush", "hush"])
    assert shown[:2] == ["mysql", "word"]
    assert set(shown[2000:]) == {"(not shown)"}
    assert len(shown) == 3006


def test_a_deeply_nested_document_is_hidden() -> None:
    for depth in (400, 60_000):
        text = depth * "[" + depth * "]"
        assert without_values({EXTENSION_LABEL: text}) in (
            {EXTENSION_LABEL: text},
            {EXTENSION_LABEL: "(not shown)"},
        )
