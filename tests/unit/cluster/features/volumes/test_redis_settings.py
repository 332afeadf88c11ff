"""The passwords of a Redis are found wherever compose files have them."""

import os
from pathlib import Path
from typing import Any

import pytest

from cluster.features.volumes.node.redis_settings import MAX_LOGINS, RedisSettings
from cluster.system import libc
from cluster.system.durable_files import closing_descriptor

FILES = {
    "/run/secrets/word": "a b\n",
    "/my.conf": "# requirepass foobared\ninclude /more\ninclude /my.conf\n",
    "/more": '  requirepass "a b"\nsave ""\n',
    "/etc/users": "user default off\nuser admin on >word ~* +@all\n",
}


def settings(**config: Any) -> RedisSettings:
    return RedisSettings({"Config": config}, lambda path: FILES.get(path, ""))


@pytest.mark.parametrize(
    "config",
    [
        {"Cmd": ["redis-server", "--requirepass", "a b"]},
        {"Cmd": ["sh", "-c", 'redis-server --requirepass "${WORD:?}"'], "Env": ["WORD=a b"]},
        {"Cmd": ["sh", "-c", 'redis-server --requirepass "$(cat /run/secrets/word)"']},
        {"Entrypoint": ["redis-server", "/my.conf"]},
        {"Env": ["REDIS_ARGS=--requirepass 'a b'"]},
        {"Env": ["VALKEY_PASSWORD=a b"]},
        {"Env": ["REDISCLI_AUTH=a b"]},
        {"Env": ["REDIS_PASSWORD_FILE=/run/secrets/word"]},
        {"Healthcheck": {"Test": ["CMD-SHELL", "redis-cli -a 'a b' ping"]}},
    ],
    ids=str,
)
def test_a_password_is_found(config: dict[str, Any]) -> None:
    assert ("a b",) in settings(**config).logins


def test_a_user_is_found_with_its_password() -> None:
    assert settings(Cmd=["--aclfile", "/etc/users"]).logins == [("admin", "word")]


def test_other_passwords_are_not_tried_and_never_many() -> None:
    assert settings(Env=["POSTGRES_PASSWORD=word"], Cmd=["sh", "-c", "it's"]).logins == []
    many = [f"REDIS_PASSWORD_{number}={number}" for number in range(100)]
    assert len(settings(Env=many).logins) == MAX_LOGINS


def test_saving_is_off_only_with_an_empty_rule() -> None:
    assert settings(Cmd=["--save", ""]).has_saving_off
    assert settings(Cmd=["/my.conf"]).has_saving_off
    assert not settings(Cmd=["--save", "60", "1"]).has_saving_off


def test_a_link_in_a_container_does_not_lead_to_a_file_of_the_node(tmp_path: Path) -> None:
    (tmp_path / "outside").touch()
    root = tmp_path / "root"
    root.mkdir()
    (root / "absolute").symlink_to(tmp_path / "outside")
    (root / "relative").symlink_to("../outside")
    with closing_descriptor(os.open(root, os.O_PATH)) as opened:
        for name in ("/absolute", "/relative"):
            with pytest.raises(FileNotFoundError):
                libc.open_in_root(opened, name)
