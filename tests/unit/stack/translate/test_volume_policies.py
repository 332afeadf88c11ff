"""The block at the top of a file gives all storage its backups, and a volume's own keys win."""

import json

import pytest
from msgspec.structs import replace

from stack.engine_api.backup_policy import BackupPolicy, defaults_in, policy_in
from stack.errors import ComposeError
from stack.translate.stack_spec import stack_spec
from stack.translate.to_compose import to_compose
from tests.unit.stack.project import load_texts

BLOCK = "x-stack: {volumes: {backups: 1, every: 5m, before_deploy: true, failover_after: 2m}}"
DEFAULTS = BackupPolicy(backups=1, every_s=300, before_deploy=True, failover_after_s=120)


def translated(top: str = BLOCK, volume: str = "{}", service: str = "", *more: str):
    text = f"{top}\nservices: {{db: {{image: i, volumes: [data:/d], {service}}}}}\n"
    return stack_spec(load_texts(f"{text}volumes: {{data: {volume}}}", *more).compose)


def policy(spec) -> BackupPolicy:
    [mount] = spec.services[0]["TaskTemplate"]["ContainerSpec"]["Mounts"]
    return policy_in(mount["VolumeOptions"].get("Labels"))


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ("", DEFAULTS),
        ("every: 1h", replace(DEFAULTS, every_s=3600)),
        ("failover_after: never", replace(DEFAULTS, failover_after_s=0)),
        ("dump: a, restore: b", replace(DEFAULTS, dump=("a",), restore=("b",))),
        ("backups: 0", BackupPolicy(is_off=True)),
        ("backups: 0, offsite: false", BackupPolicy(is_off=True, offsite=False)),
        ("backups: 0, offsite: true", BackupPolicy(is_off=True, offsite=True, every_s=300)),
        ("scratch: true", BackupPolicy()),
    ],
)
def test_a_volumes_own_keys_win_and_survive_an_export(keys: str, expected: BackupPolicy) -> None:
    spec = translated(volume=f"{{x-stack: {{{keys}}}}}", service="network_mode: none")
    assert policy(spec) == expected
    assert not spec.notes
    exported = to_compose(spec.name, spec.services, (), {}).compose
    again = stack_spec(load_texts(json.dumps(exported)).compose)
    assert policy(again) == expected
    assert defaults_in(again.services[0]["Labels"]) == DEFAULTS


@pytest.mark.parametrize("volume", ["{}", "{external: true}"])
def test_a_block_that_turns_backups_off_is_recorded_for_every_kind_of_volume(volume: str) -> None:
    spec = translated("x-stack: {volumes: {backups: 0}}", volume, "network_mode: none")
    assert policy(spec) == defaults_in(spec.services[0]["Labels"]) == BackupPolicy(is_off=True)
    exported = to_compose(spec.name, spec.services, (), {}).compose
    assert exported["x-stack"] == {"volumes": {"backups": 0}}


def test_an_external_volume_is_left_to_the_managers_default() -> None:
    spec = translated(BLOCK, "{external: true}")
    assert not spec.notes
    [mount] = spec.services[0]["TaskTemplate"]["ContainerSpec"]["Mounts"]
    assert not mount.get("VolumeOptions")


def test_the_volume_of_replicas_gets_the_defaults() -> None:
    assert policy(translated(BLOCK, "{}", "deploy: {replicas: 2}")) == DEFAULTS


@pytest.mark.parametrize(
    ("volume", "service", "reason"),
    [
        ("{driver_opts: {type: nfs, device: ':/a'}}", "", "driver or device"),
        ("{}", "deploy: {mode: global}", "each node"),
    ],
)
def test_storage_that_cannot_have_backups_is_named(volume: str, service: str, reason: str) -> None:
    spec = translated(BLOCK, volume, service)
    assert not policy(spec).is_wanted
    [note] = spec.notes
    assert reason in note.text


@pytest.mark.parametrize(
    ("top", "backups"),
    [
        ("x-stack: {volumes: &saved {backups: 1}}\nx-use: *saved", 0),
        ("x-stack: &all\n  volumes: {backups: 1}\nx-use: *all", 0),
        ("x-stack:\n  volumes:\n    backups: &count 1\nx-use: *count", 0),
        ("x-stack: {volumes: [data:/d]}", 0),
        ("x-stack: {volumes: {backups: {driver: local}}}", 0),
        ("x-saved: &saved {backups: 1}\nx-stack: {volumes: *saved}", 1),
        ("x-saved: &saved {backups: 1}\nx-stack: {volumes: {<<: *saved}}", 1),
        ("x-stack:\n  http: &site a.example\n  volumes: {backups: 1}", 1),
    ],
)
def test_a_block_that_only_holds_anchors_keeps_its_meaning(top: str, backups: int) -> None:
    assert policy(translated(top)).backups == backups


def test_an_override_file_adds_to_the_block() -> None:
    spec = translated(BLOCK, "{}", "", "x-stack: {volumes: {offsite: true}}")
    assert policy(spec) == replace(DEFAULTS, offsite=True)


@pytest.mark.parametrize(
    ("top", "problem"),
    [
        ("x-stack: {volume: {backups: 1}}", "write x-stack: {volumes"),
        ("x-stak: {volumes: {backups: 1}}", "write x-stack: {volumes"),
        ("x-stack: {volumes: {backup: 1}}", "backups"),
        ("x-stack: {volumes: {backups: 9}}", "between 0 and 5"),
        ("x-stack: {volumes: {every: 5m}}", "add backups: 1"),
        ("x-stack: {volumes: {backups: 1, dump: a}}", "write it at the volume"),
    ],
)
def test_a_mistake_in_the_block_is_refused_with_its_line(top: str, problem: str) -> None:
    with pytest.raises(ComposeError, match=f":1: .*{problem}"):
        translated(top)
