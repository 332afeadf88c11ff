"""The default limit of logs yields to every choice of a size or of another driver."""

import json
from pathlib import Path

import pytest

from cluster.executor.log_files import EngineLogging, limit_log, read_engine_logging

PLAIN = EngineLogging("json-file")
LIMITED = EngineLogging("json-file", frozenset({"max-size"}))
DEFAULT = {"Type": "json-file", "Config": {"max-size": "20m", "max-file": "3"}}


@pytest.mark.parametrize(
    ("chosen", "engine", "expected"),
    [
        (None, PLAIN, DEFAULT),
        ({"Type": "json-file", "Config": {}}, EngineLogging("local", LIMITED.options), DEFAULT),
        (
            {"Type": "", "Config": {"tag": "t", "max-file": "9"}},
            PLAIN,
            {"Type": "json-file", "Config": {"tag": "t", "max-file": "9", "max-size": "20m"}},
        ),
        (None, LIMITED, None),
        (None, EngineLogging("journald"), None),
        ({"Type": "json-file", "Config": {}}, LIMITED, None),
        ({"Type": "json-file", "Config": {"max-size": "1g"}}, PLAIN, None),
        ({"Type": "local", "Config": {}}, PLAIN, None),
    ],
)
def test_the_limit_applies_only_where_nobody_has_chosen(chosen, engine, expected) -> None:
    host_config = {"LogConfig": chosen}
    limit_log(host_config, engine)
    assert host_config["LogConfig"] == (expected or chosen)


def test_the_options_are_those_of_the_engine_in_this_network_namespace(tmp_path: Path) -> None:
    settings = tmp_path / "daemon.json"
    settings.write_text(json.dumps({"log-opts": {"max-file": "2"}}))
    commands = {
        "self": ["stackd"],
        "1": ["dockerd", "--log-opt=tag=of another namespace"],
        "2": ["dockerd", "--log-opt", "max-size=5m", f"--config-file={settings}"],
    }
    for name, words in commands.items():
        (tmp_path / name / "ns").mkdir(parents=True)
        (tmp_path / name / "comm").write_text(f"{words[0]}\n")
        (tmp_path / name / "cmdline").write_text("\0".join(words))
        (tmp_path / name / "ns/net").symlink_to(tmp_path if name == "1" else settings)
    found = read_engine_logging({"LoggingDriver": "json-file"}, tmp_path)
    assert found == ("json-file", {"max-size", "max-file"})
    settings.write_text("[")
    assert read_engine_logging({}, tmp_path).options == {"max-size"}
