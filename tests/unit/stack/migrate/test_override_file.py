"""The override file adds to the user's files, and later deployments do not drop it unnoticed."""

from pathlib import Path

import pytest

from stack.check.project import Project
from stack.compose.source import OWN_OVERRIDE, read_source
from stack.engine_api.extensions import HttpRoute
from stack.features.migrate.production.override_file import override_text
from tests.unit.stack.project import load_texts

SHOP = """
services:
  traefik: {image: traefik, ports: ["80:80"]}
  web: {image: web, depends_on: [traefik, db]}
  db: {image: "mariadb:11", volumes: [/data]}
"""
ROUTE = HttpRoute(name="a.test", port=8000)


def with_override(text: str, retired: tuple[str, ...] = ()):
    project = Project(load_texts(text).root, read_file=lambda _: None)
    compose = load_texts(text, override_text(project, {"web": [ROUTE]}, retired)).compose
    return compose.volume_defaults, {service.name: service for service in compose.services}


def test_the_settings_of_a_job_are_in_its_own_section() -> None:
    job = 'jobs: {dump: {image: "mariadb:11", depends_on: [traefik], triggers: {manual: true}}}'
    _, services = with_override(SHOP + job, retired=("traefik",))
    assert not services["dump"].depends_on


def test_it_has_backups_failover_and_the_domains() -> None:
    policy, services = with_override(SHOP)
    assert (policy.backups, policy.every_s, policy.before_deploy) == (1, 300, True)
    assert policy.failover_after_s == 120
    assert services["web"].http == (ROUTE,)


def test_the_users_own_settings_stay() -> None:
    own = SHOP.replace("depends_on:", "x-stack: {http: b.test}, depends_on:")
    policy, services = with_override(own + "x-stack: {volumes: {backups: 2, every: 1m}}")
    assert (policy.backups, policy.every_s, policy.failover_after_s) == (2, 60, 120)
    assert [route.name for route in services["web"].http] == ["b.test"]


def test_a_replaced_proxy_is_not_deployed_again_with_its_project() -> None:
    _, services = with_override(SHOP, ("traefik",))
    assert list(services) == ["web", "db"]
    assert list(services["web"].depends_on) == ["db"]


def test_it_follows_the_default_files_and_is_missed_among_named_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = ("docker-compose.yml", "compose.override.yml", OWN_OVERRIDE)
    for name in names:
        (tmp_path / name).write_text(SHOP)
    monkeypatch.chdir(tmp_path)
    source = read_source((), {})
    assert tuple(file.name for file in source.files) == names
    assert not source.notices
    [notice] = read_source(names[:1], {}).notices
    assert f"{OWN_OVERRIDE}: not read" in str(notice)
