"""Braces and empty entrypoints reach the container as the compose file has them."""

import json
from typing import Any

import pytest

from cluster.model.tasks.task_templates import NAMES, fill, task_data
from stack.compose.loader import Loaded, load
from stack.compose.source import Source, SourceFile
from stack.deploy.planning.plan import updated_spec
from stack.engine.payloads import Json
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.translate.braces import as_sent, as_text, as_written, with_changed_values
from stack.translate.stack_spec import stack_spec
from stack.translate.to_compose import to_compose

TASK = task_data(dict.fromkeys(NAMES, "7"), {"tier": "front"})

TEXTS = (
    "Hello {{ .Name }}",
    "{{year}}/{{title}}",
    '{{ "x" }}',
    "{{.}}",
    "{{ 1 }}",
    "{{/* note */}}",
    "{{",
    "{{{a}}}",
    "{{{{",
    '{"a":{"b":{{c}}}}',
    "{{json .}}",
    "{{index}}",
    '{{ printf "%s" .Name }}',
    '{{ if eq .Status "firing" }}!{{ end }}',
    "{{ .Alert.Service }} {{ .ServiceName }}",
    "{{name}} .Node",
)
TEMPLATES = {
    "web-{{.Task.Slot}}": "web-7",
    "{{- $.Node.Hostname -}}": "7",
    '{{ index .Service.Labels "tier" }}': "front",
    '{{ printf "}}%s" .Task.Slot }}': "}}7",
    '{{ printf "%03d" 7 }}': "007",
    '{{ join "-" "a" "b" }}': "a-b",
    '{{"{{"}} .Name }}': "{{ .Name }}",
    '{{"{{"}}.Task.Slot}}': "{{.Task.Slot}}",
    '{{"{{ .Alert.Name }}"}} is firing': "{{ .Alert.Name }} is firing",
    "{{`{{year}}`}}": "{{year}}",
}
EVERYWHERE = {
    "hostname": "{{ 1 }}",
    "environment": {"A": "{{ 2 }}"},
    "volumes": ["/srv/{{ 3 }}:/{{ 4 }}", "data:/data"],
    "pre_start": [{"command": ["true"], "environment": {"B": "{{ 5 }}"}, "hostname": "{{ 6 }}"}],
}
VOLUME = {"labels": {"a": "{{ 7 }}"}, "driver_opts": {"o": "{{ 8 }}"}}


def loaded(**keys: Any) -> Loaded:
    file = {"services": {"web": {"image": "i", **keys}}, "volumes": {"data": VOLUME}}
    source = Source((SourceFile("compose.yml", json.dumps(file).encode()),), "/shop", {}, "/root")
    return load(source, "shop")


def spec_of(**keys: Any) -> Json:
    return stack_spec(loaded(**keys).compose).services[0]


def container(spec: Json) -> Any:
    return spec["TaskTemplate"]["ContainerSpec"]


@pytest.mark.parametrize("text", TEXTS)
def test_braces_that_name_nothing_of_swarm_are_text(text: str) -> None:
    assert fill(as_sent(text), "Env", TASK) == text
    assert as_written(as_sent(text)) == text


@pytest.mark.parametrize(("template", "result"), TEMPLATES.items())
def test_placeholders_functions_and_escapes_are_sent_unchanged(template: str, result: str) -> None:
    assert as_sent(template) == template == as_written(template)
    assert fill(template, "Env", TASK) == result


@pytest.mark.parametrize("text", [*TEXTS, *TEMPLATES])
def test_a_value_of_the_command_line_is_always_text(text: str) -> None:
    assert fill(as_text(text), "Env", TASK) == text
    assert fill(as_sent(as_written(as_text(text))), "Env", TASK) == text


def test_every_value_that_nodes_fill_in_is_escaped_and_no_other() -> None:
    sent = json.dumps(spec_of(**EVERYWHERE, command=["{{ 9 }}"], labels={"a": "{{ 9 }}"}))
    assert [number for number in range(1, 10) if f"{{{{ {number} }}}}" in sent] == [9]
    assert all(as_text(f"{{{{ {number} }}}}") in sent for number in range(1, 9))


def test_a_service_that_runs_with_the_result_of_a_template_keeps_it() -> None:
    wanted = spec_of(**EVERYWHERE)
    earlier = with_changed_values(wanted, as_written)
    assert container(earlier)["Env"] == ["A={{ 2 }}"]
    assert updated_spec({"Spec": earlier}, wanted) == earlier
    assert updated_spec({"Spec": wanted}, wanted) == wanted
    for value in ("{{ 0 }}", '{{"{{"}} 2 }}'):
        edited = updated_spec({"Spec": earlier}, spec_of(environment={"A": value}))
        assert container(edited)["Env"] == [f"A={as_sent(value)}"]


def test_an_imported_file_has_the_values_as_they_were_written() -> None:
    keys = {"entrypoint": [], "environment": {"A": "{{a}}", "B": '{{"{{"}}b}}'}}
    entry = to_compose("shop", [spec_of(**keys)], [], {}).compose["services"]["web"]
    assert {key: entry[key] for key in keys} == keys


@pytest.mark.parametrize("empty", [[], ""])
def test_an_empty_entrypoint_is_sent_as_the_value_that_engines_know(empty: object) -> None:
    assert container(spec_of(entrypoint=empty))["Command"] == [""]
    assert not loaded(entrypoint=empty).notices
    assert "Command" not in container(spec_of(entrypoint=None))
    spec = spec_of(entrypoint=["init"], pre_start=[{"entrypoint": empty, "command": ["true"]}])
    (step,) = json.loads(spec["Labels"][EXTENSION_LABEL])["pre_start"]
    assert step["template"]["ContainerSpec"]["Command"] == [""]


def test_an_empty_command_is_noted_only_where_the_images_command_stays() -> None:
    (notice,) = loaded(command=[]).notices
    assert "keeps the image's command" in notice.text
    assert not loaded(command=[], entrypoint=["serve"]).notices
