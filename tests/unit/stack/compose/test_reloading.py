"""What `stack config` prints loads again, and is the same project."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from stack.compose.loader import load
from stack.compose.render import as_written, escaped, render
from stack.compose.resolve import Options, resolve
from stack.compose.source import Source, SourceFile, read_source
from stack.compose.yaml_output import write_yaml
from stack.errors import ComposeError, StackError
from stack.translate.stack_spec import stack_spec
from tests.compat.compose_recorder import SHELL, Case, cases

EXAMPLES = {
    f"example-{path.parent.name}": Case(path.parent.name, (path,), {}, ())
    for path in sorted((Path(__file__).parents[4] / "compose_examples").glob("*/*compose.y*ml"))
}
PROJECTS = {**cases(), **EXAMPLES}


def printed(source: Source, profiles: tuple[str, ...] = ()) -> dict[str, Any]:
    root = resolve(source, Options(profiles=profiles)).root
    return escaped(render(root, extensions=True))


def as_json(source: Source, profiles: tuple[str, ...]) -> str:
    root = resolve(source, Options(profiles=profiles)).root
    return json.dumps(escaped(render(root, extensions=False)), ensure_ascii=False)


def as_yaml(source: Source, profiles: tuple[str, ...]) -> str:
    return write_yaml(printed(source, profiles))


def with_variables(source: Source, profiles: tuple[str, ...] = ()) -> str:
    options = Options(profiles=profiles, interpolates=False)
    return write_yaml(as_written(resolve(source, options).root))


def deployed(source: Source, profiles: tuple[str, ...] = ()) -> object:
    """What a deployment would send, or that it fails."""
    try:
        spec = stack_spec(load(source, profiles=profiles).compose)
    except ComposeError:
        return "refused"
    # the services of profiles that are not enabled are neither sent nor printed
    enabled = msgspec.structs.replace(spec, notes=(), disabled=(), profile_images=())
    objects = msgspec.to_builtins(enabled)
    for kind in ("services", "networks"):
        objects[kind] = {one["Name"]: one for one in objects[kind]}
    for service in objects["services"].values():
        task = service["TaskTemplate"]
        task["ContainerSpec"]["Hosts"] = sorted(task["ContainerSpec"].get("Hosts") or ())
        task["Resources"] = {key: one for key, one in task["Resources"].items() if one}
    for kind in ("secrets", "configs", "external_networks", "built_images"):
        objects[kind] = sorted(objects[kind], key=repr)
    return objects


def again(source: Source, text: str) -> Source:
    return msgspec.structs.replace(source, files=(SourceFile("again.yml", text.encode()),))


Form = Callable[[Source, tuple[str, ...]], str]
FORMS = pytest.mark.parametrize("form", [as_yaml, as_json, with_variables])


def check_reloading(source: Source, forms: list[Form], profiles: tuple[str, ...] = ()) -> None:
    variables = resolve(source, Options(profiles=profiles)).environment
    once = printed(source, profiles)
    wanted = deployed(source, profiles)
    for form in forms:
        output = again(source, form(source, profiles))
        if form is not with_variables:  # then only the variables of secrets and configs matter
            output = msgspec.structs.replace(output, directory="/elsewhere", environment=variables)
        twice = printed(output)
        if form is not as_json:  # which has no x- keys of other tools
            assert twice == once, form.__name__
        assert wanted == "refused" or deployed(output) == wanted, form.__name__


@pytest.mark.slow
def test_each_printed_project_loads_to_the_same_project() -> None:
    compared = 0
    for name, case in PROJECTS.items():
        try:
            source = read_source(tuple(map(str, case.files)), {**SHELL, **case.environment})
            printed(source, case.profiles)
        except StackError:
            continue
        forms = [as_yaml, as_json]
        if not warnings(source, "its own variables"):
            forms.append(with_variables)
        print(name)  # the last one is shown with a failure
        check_reloading(source, forms, case.profiles)
        compared += 1
    assert compared > 300


def warnings(source: Source, words: str) -> list[str]:
    notices = resolve(source, Options(interpolates=False)).notices
    return [str(notice) for notice in notices if words in notice.text]


def project(text: str, environment: dict[str, str] | None = None, **others: str) -> Source:
    """A project in /srv/shop; the other files are in its directory sub."""
    files = {f"/srv/shop/sub/{name}": other.encode() for name, other in others.items()}
    main = (SourceFile("a.yml", text.encode()),)
    return Source(main, "/srv/shop", environment or {}, "/home/u", files.get)


DECLARED = """
networks: {front: {}}
volumes: {data: {x-stack: {scratch: true}}}
configs: {empty: {content: ""}, account: {content: "{}"}}
"""


@FORMS
@pytest.mark.parametrize(
    "keys",
    [
        "mem_swappiness: 0, memswap_limit: '-1'",
        "configs: [empty], credential_spec: {config: account}",
        "ports: [{target: 80, published: 80, x-hide-client: true}], volumes: ['data:/d']",
        "x-stack: {pre_deploy: true}",
        "environment: ['${MORE:-}', A=1], labels: ['${MORE:-}'], network_mode: '${MODE:-}'",
        "depends_on: {debug: {condition: service_started, required: false}}",
        "profiles: [wanted]",
    ],
)
def test_what_docker_compose_does_not_print_loads_again(keys: str, form: Form) -> None:
    others = "db: {image: i}, debug: {image: i, profiles: [debug]}"
    source = project(f"services: {{web: {{image: i, {keys}}}, {others}}}{DECLARED}")
    assert deployed(source, ("wanted",)) != "refused"
    check_reloading(source, [form], ("wanted",))


def test_a_printed_project_is_refused_like_its_files() -> None:
    source = project("services: {a: {image: i, models: [b]}}\nmodels: {b: {model: m}}")
    with pytest.raises(ComposeError, match="models: not supported"):
        load(again(source, as_yaml(source, ())))


VARIABLES = {
    "DIR": "/mnt", "PORT": "81", "PAIR": "A=1", "NAME": "N", "NET": "front", "DB": "db",
    "YES": "true", "HOST": "h:1.2.3.4", "DEVICE": "/dev/a:/dev/b",
}  # fmt: skip


@pytest.mark.parametrize(
    "keys",
    [
        "volumes: ['${UNSET:-./data}:/data', '$DIR:/a:ro', './${UNSET:-x}:/b', '.:${DIR}']",
        "volumes: [{type: '${UNSET:-bind}', source: $DIR, target: '${UNSET:-/a/../b}'}]",
        "ports: ['$PORT:80', '${UNSET:-82}:80/udp', '${UNSET:-127.0.0.1}:83:80']",
        "devices: [$DEVICE, '${UNSET:-/dev/c}:/dev/d']",
        "extra_hosts: [$HOST, '${UNSET:-g}:1.1.1.1', 'i:${UNSET:-::1}']",
        "environment: [$PAIR, '${NAME}_X=1', '${UNSET:-B=2}', 'C=${UNSET:-a=b}', 'D$$=1', E=$$]",
        "networks: [$NET], depends_on: [$DB], links: ['${UNSET:-db}:d']",
        "depends_on: {db: {condition: '${UNSET:-service_healthy}', required: $YES}}",
        "pull_policy: '${UNSET:-never}', gpus: [{count: '${UNSET:-1}'}], init: $YES",
        "build: {context: $DIR, additional_contexts: [a=$DIR]}",
        "env_file: [{path: '${UNSET:-/srv/shop/sub}/variables'}, 'sub/${UNSET:-variables}']",
        "profiles: ['${UNSET:-}'], extends: $DB",
        "secrets: [outer, file]",
    ],
)
def test_values_with_variables_are_not_taken_apart(keys: str) -> None:
    secrets = (
        "secrets: {outer: {external: $YES}, file: {file: '${UNSET:-/srv/shop}/sub/variables'}}"
    )
    text = f"services: {{web: {{image: i, {keys}}}, db: {{image: i}}}}{DECLARED}{secrets}"
    source = project(text, VARIABLES, variables="V=1")
    assert "web" in printed(source)["services"]
    check_reloading(source, [with_variables])


def test_short_syntax_with_variables_is_printed_as_written() -> None:
    source = project(
        "include: ['${PART:-sub}/part']\nservices: {a: {volumes: ['${D:-./data}:/data']}}",
        part="services: {a: {image: i, volumes: ['./own:${TARGET}']}}",
    )
    shown = as_written(resolve(source, Options(interpolates=False)).root)
    assert shown["services"]["a"]["volumes"] == [
        "/srv/shop/sub/own:${TARGET}",
        "${D:-./data}:/data",
    ]


def test_a_name_with_a_variable_beside_settings_is_refused() -> None:
    text = "services: {a: {image: i, networks: [$NET]}, b: {extends: a, networks: {n: {aliases: [x]}}}}"
    with pytest.raises(ComposeError, match=r"a\.yml:1: services\.b\.networks: a name with a var"):
        with_variables(project(text))


def test_the_variables_of_an_include_are_said_to_be_missing_from_the_output() -> None:
    source = project("include: [sub/part]", part="services: {a: {image: $I}}", **{".env": "I=i"})
    (warning,) = warnings(source, "its own variables")
    assert warning.startswith("a.yml:1: include[0]: ")
