"""``stack config``, run completely, on files."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from stack.cli.main import run

FILE = """\
name: shop
services:
  web:
    image: "web:${TAG:-1}"
    ports: [{target: 80, mode: host, app_protocol: http}]
    environment: {SAID: "a$$b"}
    volumes: ["data:/data"]
    networks: [front]
    secrets: [password]
    x-note: kept
  tool: {build: ., profiles: [tools]}
networks: {front: , unused: }
volumes: {data: }
secrets: {password: {environment: PASSWORD}}
"""


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    Path("compose.yaml").write_text(FILE)
    return tmp_path


def config(capsys: pytest.CaptureFixture[str], *arguments: str, code: int = 0) -> str:
    capsys.readouterr()
    found = run(["config", *arguments])
    out, err = capsys.readouterr()
    assert found == code, err
    return out if code == 0 else err


def test_json_and_yaml_output_load_to_the_same_project(capsys: pytest.CaptureFixture[str]) -> None:
    shown = config(capsys, "--format", "json", "--profile", "tools")
    for form in ("json", "yaml"):
        config(capsys, "--format", form, "--profile", "*", "-o", f"again.{form}")
        assert Path(f"again.{form}").stat().st_mode & 0o777 == 0o600
        again = config(capsys, "-c", f"again.{form}", "--format", "json", "--profile", "tools")
        assert json.loads(again) == json.loads(shown)
    assert json.loads(shown)["services"]["web"]["environment"] == {"SAID": "a$$b"}
    assert "x-note: kept" in config(capsys)


@pytest.mark.parametrize(
    ("option", "lines"),
    [
        ("--services", ["web"]),
        ("--volumes", ["data"]),
        ("--networks", ["front"]),
        ("--images", ["web:1"]),
        ("--profiles", ["tools"]),
    ],
)
def test_services_images_and_others_are_listed(
    capsys: pytest.CaptureFixture[str], option: str, lines: list[str]
) -> None:
    assert config(capsys, option).splitlines() == lines


def test_lists_do_not_need_env_files(capsys: pytest.CaptureFixture[str]) -> None:
    Path("e.yml").write_text("services: {a: {image: x, env_file: none.env}}")
    assert "none.env" in config(capsys, "-c", "e.yml", code=2)
    assert config(capsys, "-c", "e.yml", "--services") == "a\n"


def test_a_built_image_has_a_name(capsys: pytest.CaptureFixture[str]) -> None:
    found = config(capsys, "--images", "--profile", "tools").splitlines()
    assert found == ["shop-tool", "web:1"]


def test_the_hash_of_a_service_ignores_its_replicas(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    before = config(capsys, "--hash", "*")
    assert before == config(capsys, "--hash", "web")
    Path("over.yml").write_text("services: {web: {deploy: {replicas: 3}, scale: 3}}")
    name, _, found = config(
        capsys, "-c", "compose.yaml", "-c", "over.yml", "--hash", "web"
    ).partition(" ")
    assert (name, len(found.strip())) == ("web", 64)
    monkeypatch.setenv("TAG", "2")
    assert config(capsys, "--hash", "web") != before
    assert "service 'nope' not found" in config(capsys, "--hash", "nope", code=2)


def test_variables_can_be_left_in_place(capsys: pytest.CaptureFixture[str]) -> None:
    Path("v.yml").write_text(
        "services: {a: {image: 'x:${V}', ports: ['${P}:80'], cpus: '${C}', env_file: no.env}}"
    )
    shown = json.loads(config(capsys, "-c", "v.yml", "--no-interpolate", "--format", "json"))
    service = shown["services"]["a"]
    assert (service["image"], service["ports"], service["cpus"]) == ("x:${V}", ["${P}:80"], "${C}")
    assert service["env_file"][0]["path"].endswith("/no.env")


def test_quiet_prints_only_errors(capsys: pytest.CaptureFixture[str]) -> None:
    assert config(capsys, "-q") == ""
    Path("bad.yml").write_text("services: {a: {imagee: x}}")
    assert config(capsys, "-c", "bad.yml", "-q", code=2) == (
        "error: bad.yml:1: services.a: unknown key 'imagee' (did you mean 'image'?)\n"
    )


def test_strict_rejects_keys_that_are_not_applied(capsys: pytest.CaptureFixture[str]) -> None:
    Path("s.yml").write_text(
        "version: '3'\nservices:\n  a: {image: x, ports: [{target: 1, mode: host, app_protocol: h}]}\n"
    )
    config(capsys, "-c", "s.yml")
    assert config(capsys, "-c", "s.yml", "--strict", code=2).splitlines() == [
        "error: s.yml:3: services.a.ports[0].app_protocol: not applied",
        "aborted because of --strict",
    ]


def test_no_secret_is_shown(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PASSWORD", "hunter2")
    Path("pw.txt").write_text("hunter2")
    Path("more.yml").write_text(
        "secrets: {other: {file: pw.txt}}\nservices: {web: {secrets: [other]}}"
    )
    for arguments in ((), ("--format", "json"), ("--no-interpolate",), ("--hash", "*")):
        shown = config(capsys, "-c", "compose.yaml", "-c", "more.yml", *arguments)
        assert "hunter2" not in shown


def test_errors_show_no_values_of_an_env_file(capsys: pytest.CaptureFixture[str]) -> None:
    Path("bad.env").write_text("PASSWORD=hunter2${\n")
    err = config(capsys, "--env-file", "bad.env", code=2)
    assert err.startswith("error: bad.env:1: PASSWORD: ")
    assert "hunter2" not in err


def test_the_schema_is_printed_without_a_project(capsys: pytest.CaptureFixture[str]) -> None:
    Path("compose.yaml").unlink()
    assert json.loads(config(capsys, "--schema"))["title"] == "Compose Specification"
    assert config(capsys, "--schema", "-o", "schema.json") == ""
    assert "services" in json.loads(Path("schema.json").read_text())["properties"]


@pytest.mark.parametrize(
    ("command", "unneeded"),
    [
        (
            ["config"],
            {
                "jsonschema",
                "stack.engine.client",
                "difflib",
                "cluster.store",
                "cluster.model.tasks.task_templates",
            },
        ),
        (["config", "--services"], {"jsonschema", "stack.translate", "difflib"}),
    ],
)
def test_config_imports_only_what_it_needs(command: list[str], unneeded: set[str]) -> None:
    code = (
        f"import sys; from stack.cli.main import run; assert run({command}) == 0;"
        f"slow = {unneeded} & set(sys.modules);"
        "assert not slow, slow"
    )
    subprocess.run([sys.executable, "-c", code], check=True, capture_output=True)


def test_config_warns_like_a_deployment(
    capsys: pytest.CaptureFixture[str], directory: Path
) -> None:
    text = """\
services:
  web:
    image: web:1
    umask: 18
    deploy: {update_config: {failure_action: %s}}
networks: {default: {enable_ipv4: false}}
"""
    (directory / "compose.yaml").write_text(text % "pause")
    assert run(["config", "-q"]) == 0
    assert capsys.readouterr().err == (
        "warning: compose.yaml:4: services.web.umask: not applied: not implemented\n"
        "warning: compose.yaml:6: networks.default.enable_ipv4: not applied: containers get IPv4 addresses, and no others; add enable_ipv6: true\n"
    )
    (directory / "compose.yaml").write_text(text % "stop")
    assert run(["config", "-q"]) == 0
    assert "expected pause, continue or rollback (stack deploy fails)" in capsys.readouterr().err


@pytest.mark.parametrize(("name", "is_warned"), [("Shop", True), ("shop", False)])
def test_output_that_would_deploy_as_another_stack_gets_a_warning(
    capsys: pytest.CaptureFixture[str], name: str, is_warned: bool
) -> None:
    Path("plain.yaml").write_text(
        "services: {db: {image: i, volumes: ['data:/d']}}\nvolumes: {data: }"
    )
    assert run(["config", "-c", "plain.yaml", "-o", "out.yaml", name]) == 0
    assert (f"'stack deploy -c FILE {name}'" in capsys.readouterr().err) == is_warned
    for given, stack in (((), "shop"), ((name,), name)):
        objects = config(capsys, "-c", "out.yaml", "--objects", *given)
        assert f"{stack}_db" in objects
        assert f"{name}_data\n" in objects
