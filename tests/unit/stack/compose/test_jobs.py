"""The top-level ``jobs`` become services that no deployment starts."""

import json
from pathlib import Path

import pytest

from stack.compose.loader import load
from stack.compose.source import read_source
from stack.compose.types import Service
from stack.errors import ComposeError
from stack.translate.preview import Changes, separated
from tests.unit.cluster.rules.shop_project import DEPLOY, Shop, shop
from tests.unit.stack.project import load_texts

__all__ = ["shop"]

FILE = """
services:
  db: {image: db}
jobs:
  reset: {image: app, command: reset-db, depends_on: [db], triggers: {manual: true}}
  report:
    build: .
    environment: [LEVEL=1]
    x-stack: {time_limit: 1h}
    triggers: {manual: false, schedule: [{cron: "0 3 * * *", timezone: Europe/Berlin}]}
"""
PLAIN = "services: {db: {image: db}}\njobs: {reset: {image: app, triggers: {manual: true}}}\n"


def services(*texts: str) -> dict[str, Service]:
    return {one.name: one for one in load_texts(*texts).compose.services}


def test_a_manual_job_has_no_replicas_and_a_scheduled_one_is_a_cron_job() -> None:
    found = services(FILE)
    assert (found["reset"].deploy.replicas, found["reset"].schedule) == (0, "")
    assert found["report"].schedule == "CRON_TZ=Europe/Berlin 0 3 * * *"
    assert (found["report"].image, found["report"].time_limit_ns) == ("shop-report", 3600 * 10**9)


@pytest.mark.parametrize("triggers", ["{manual: false}", "{schedule: []}"])
def test_a_job_without_any_trigger_has_no_replicas(triggers: str) -> None:
    assert services(f"jobs: {{a: {{image: i, triggers: {triggers}}}}}")["a"].deploy.replicas == 0


def test_a_later_file_changes_and_removes_jobs_and_no_service_with_them() -> None:
    later = """
    services: !override {cache: {image: cache}}
    jobs:
      reset: !reset null
      report: {environment: [MORE=2], triggers: {schedule: !override ["@hourly"]}}
    """
    found = services(FILE, later)
    assert found.keys() == {"cache", "report"}
    assert found["report"].schedule == "@hourly"
    assert found["report"].environment.keys() == {"LEVEL", "MORE"}


def test_jobs_are_included_extended_and_overridden_with_their_paths(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "part").mkdir()
    (tmp_path / "part/vars").write_text("FROM=part")
    (tmp_path / "part/jobs.yml").write_text(
        "jobs: {base: {image: i, env_file: vars, triggers: {manual: true}}}"
    )
    (tmp_path / "compose.yml").write_text("""
include: [part/jobs.yml]
jobs:
  base: {user: other}
  near: {extends: base}
  far: {extends: {file: part/jobs.yml, service: base}, profiles: [tools]}
""")
    monkeypatch.chdir(tmp_path)
    source = read_source((), env_files=(), directory="")
    found = load(source, "shop", ("tools",)).compose.services
    assert {one.name: one.user for one in found} == {"base": "other", "near": "other", "far": ""}
    assert all((one.environment, one.deploy.replicas) == ({"FROM": "part"}, 0) for one in found)
    assert load(source, "shop").compose.disabled == ("far",)


@pytest.mark.parametrize(
    ("later", "message"),
    [
        ("jobs: {db: {image: i, triggers: {manual: true}}}", "jobs.db: a service has this name"),
        ("services: {reset: {user: a}}", "jobs.reset: a service has this name too (b.yml:1)"),
        ("jobs: {reset: {triggers: !reset null}}", "jobs.reset: missing key 'triggers'"),
        ("jobs: {reset: {triggers: !override {}}}", "needs manual: true, or a schedule"),
        ("jobs: {reset: {deploy: {replicas: 1}}}", "jobs.reset: unknown key 'deploy'"),
        ("jobs: {reset: {x-stack: {pre_deploy: true}}}", "a job can only have time_limit"),
        ("jobs: {reset: {extends: db}}", "job 'db' not found in b.yml: a job extends only jobs"),
        ("services: {web: {extends: reset}}", "service 'reset' not found"),
        ("services: {db: {depends_on: [reset]}}", "a service cannot depend on one"),
        ("services: {db: {links: [reset]}}", "a service cannot depend on one"),
        ("services: {db: {triggers: {manual: true}}}", "unknown key 'triggers'"),
        ("jobs: {report: {triggers: {schedule: ['@daily']}}}", "'schedule: !override'"),
        ("jobs: {reset: {triggers: {schedule: [' ']}}}", "schedule[0]: is empty"),
        ("jobs: {reset: {triggers: {schedule: [{timezone: UTC}]}}}", "missing key 'cron'"),
    ],
)
def test_what_would_run_at_another_time_than_it_says_is_refused(later: str, message: str) -> None:
    with pytest.raises(ComposeError) as raised:
        load_texts(FILE, later)
    assert message in str(raised.value)


def test_a_policy_of_a_schedule_that_is_not_followed_gets_a_warning() -> None:
    def warnings(policies: str) -> list[str]:
        text = (
            f"jobs: {{a: {{image: i, triggers: {{schedule: [{{cron: '@daily', {policies}}}]}}}}}}"
        )
        return [one.text.split(": ")[0] for one in load_texts(text).notices if not one.harmless]

    assert warnings("concurrency: forbid, missed_fires: one") == []
    assert warnings("concurrency: queue, missed_fires: skip") == [
        "jobs.a.triggers.schedule[0].concurrency",
        "jobs.a.triggers.schedule[0].missed_fires",
    ]


@pytest.mark.parametrize("form", [(), ("--format", "json"), ("--no-interpolate",)])
async def test_config_prints_jobs_as_jobs_which_load_again(
    shop: Shop, form: tuple[str, ...]
) -> None:
    Path("Dockerfile").touch()
    await shop("config", *form, file=FILE)
    printed = shop.out
    assert "replicas" not in printed
    again = services(printed)
    for name, first in services(FILE).items():
        assert (again[name].deploy, again[name].schedule) == (first.deploy, first.schedule)


async def test_config_lists_the_images_of_jobs_but_only_services(shop: Shop) -> None:
    await shop("config", "--services", file=FILE)
    assert shop.out.split() == ["db"]
    await shop("config", "--images")
    assert sorted(shop.out.split()) == ["app", "db", "shop-report"]
    await shop("config", "--format", "json", "reset")
    assert list(json.loads(shop.out)["jobs"]) == ["reset"]


async def test_an_invalid_schedule_is_refused_at_its_line(shop: Shop) -> None:
    text = "jobs:\n  a:\n    image: i\n    triggers:\n      schedule: ['61 * * * *']"
    assert "compose.yaml:5: " in await shop(*DEPLOY, code=2, file=text)


async def test_no_option_gives_a_manual_job_a_replica(shop: Shop) -> None:
    await shop(*DEPLOY, "--strict", "--profile", "*", file=PLAIN)
    assert "'stack run reset'" in await shop("up", "-d", "--scale", "reset=1", code=2)
    assert "'stack run shop_reset'" in await shop("scale", "reset=1", code=1)
    assert shop.state.service_by_name("shop_reset").spec.replicas == 0


def test_a_preview_runs_no_schedule_of_a_job() -> None:
    preview = separated(load_texts(FILE).root, "draft", Changes())
    report = preview.below("services").below("report")
    assert report.below("deploy").text_at("replicas") == "0"
    assert not report.entries_at("x-stack")


async def test_a_token_gets_what_the_jobs_of_its_file_need(shop: Shop) -> None:
    text = PLAIN.replace("image: app", "image: app, cap_add: [SYS_ADMIN]")
    said = await shop("token", "create", "--stack", "shop", "-c", "compose.yaml", "ci", file=text)
    assert "--allow capabilities" in said
