"""Values as people type them are taken, and those that are hardly meant get a warning."""

import pytest

from cluster.model.services.cron import schedule_problem
from stack.compose.loader import Loaded
from stack.errors import ComposeError
from tests.unit.stack.project import load_texts


def loaded(service: str = "", volume: str = "") -> Loaded:
    """The service's keys are in line 3, those of the volume in line 4."""
    return load_texts(
        f"services:\n  web: {{image: i, volumes: [data:/d],\n    {service}}}\n"
        f"volumes: {{data: {{x-stack: {{backups: 1, {volume}}}}}}}"
    )


def http(value: str, more: str = "") -> str:
    return f"x-stack: {{http: {value}}}, {more}"


def schedule(text: str) -> str:
    return f"x-stack: {{schedule: '{text}'}}"


@pytest.mark.parametrize(
    ("typed", "usual"),
    [
        (http("'https://a.test'"), http("a.test")),
        (http("'HTTP://a.test:81/api/'"), http("'a.test:81/api'")),
        (http("'a.test, https://b.test c.test,'"), http("[a.test, b.test, c.test]")),
        (
            http("{name: 'a.test,b.test', redirect: 'https://c.test/'}"),
            http("[{name: a.test, redirect: c.test}, {name: b.test, redirect: c.test}]"),
        ),
        (http("{name: 'a.test:81', port: 81}"), http("'a.test:81'")),
        ("ports: [{target: 1, x-allow: Cluster}]", "ports: [{target: 1, x-allow: cluster}]"),
    ],
)
def test_a_typed_form_gives_the_same_service(typed: str, usual: str) -> None:
    assert loaded(typed).compose == loaded(usual).compose
    assert not loaded(typed).notices


@pytest.mark.parametrize(
    ("typed", "usual"),
    [
        ("@DAILY", "@daily"),
        ("daily", "@daily"),
        ("cron_tz=Europe/Berlin 0 3 * * *", "CRON_TZ=Europe/Berlin 0 3 * * *"),
        ("tz=UTC Weekly", "TZ=UTC @weekly"),
        ("@every 15min", "@every 15m"),
        ("Every 1 hour 30 minutes", "@every 1h30m"),
        ("every day", "@every 1d"),
        ("@every 2 weeks", "@every 14d"),
        ("@every 1w2d", "@every 9d"),
        ("@every .5h", "@every 1800s"),
        ("@every 2000ms", "@every 2s"),
        *(
            (same, same)
            for same in ("0  3 * * MON", "@every  90m", "TZ=UTC  @daily", "@every 1.5h")
        ),
    ],
)
def test_a_schedule_is_sent_in_the_form_that_managers_know(typed: str, usual: str) -> None:
    compose = loaded(schedule(typed), f"verify_at: '{typed}'").compose
    assert compose.services[0].schedule == compose.volumes["data"].policy.verify_at == usual
    assert not schedule_problem(usual)


@pytest.mark.parametrize(
    ("typed", "usual"),
    [
        ("every: 15min", "every: 15m"),
        ("every: 2 hours", "every: 2h"),
        ("every: 2H", "every: 2h"),
        ("every: 1H30M", "every: 90m"),
        ("every: daily", "every: 24h"),
        ("every: 1 week", "every: 1w"),
        ("max_pause: 10 sec", "max_pause: 10s"),
        ("keep_days: 7 days", "keep_days: 7"),
        ("keep_days: 1 week", "keep_days: 7"),
        ("failover_after: false", ""),
    ],
)
def test_a_typed_duration_gives_the_same_policy(typed: str, usual: str) -> None:
    [first], [second] = (loaded(volume=keys).compose.volumes.values() for keys in (typed, usual))
    assert first.policy == second.policy


@pytest.mark.parametrize("interval", ["1w", "2 days", "2000ms", ".5h", "+1h"])
def test_a_manager_stores_no_interval_that_an_older_one_cannot_read(interval: str) -> None:
    assert "@every needs a duration" in schedule_problem(f"@every {interval}")


def test_the_keys_of_compose_take_durations_in_words() -> None:
    typed = loaded("stop_grace_period: 1 min 30 sec")
    assert typed.compose == loaded("stop_grace_period: 90s").compose


def test_less_than_a_second_does_not_turn_failover_off() -> None:
    policy = loaded(volume="failover_after: 10ms").compose.volumes["data"].policy
    assert [key for key, _ in policy.problems()] == ["failover_after"]


@pytest.mark.parametrize(
    ("service", "volume", "words"),
    [
        ("", "every: 1M", ":4: .*every: invalid duration '1M'"),
        ("", "every: 1 month", ":4: .*every: invalid duration '1 month'"),
        ("", "every: never", ":4: .*every: invalid duration 'never'"),
        ("", "verify_at: ['@daily']", ":4: .*must be one schedule, not a list"),
        ("x-stack: {schedule: ['@daily', '@weekly']}", "", ":3: .*one schedule, not a list"),
        (http("'ftp://a.test'"), "", ":3: .*'ftp://a.test' is not NAME"),
        (http("{name: a.test, redirect: [b.test]}"), "", ":3: .*redirect: needs one domain"),
    ],
)
def test_an_unclear_value_is_refused_with_its_cause(service: str, volume: str, words: str) -> None:
    with pytest.raises(ComposeError, match=words):
        loaded(service, volume)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("@reboot", "the known words are @yearly"),
        ("nightly", "the known words are @yearly"),
        ("cron_tz=UTC 0 3 * * *", "like CRON_TZ=Europe/Berlin"),
        ("0 3 * * * /bin/backup --all", "it has a command"),
    ],
)
def test_an_invalid_schedule_is_told_its_cause(text: str, words: str) -> None:
    assert words in schedule_problem(text)


@pytest.mark.parametrize(
    ("service", "volume", "words"),
    [
        (http("'a.test:8080'", "ports: ['8080:80']"), "", "write the container's, 80"),
        (http("{name: a.test, port: 443}", "ports: ['443:80']"), "", "write the container's, 80"),
        (http("'a.test:443'"), "", "sends plain HTTP to port 443"),
        (http("a.test", "expose: [443]"), "", "sends plain HTTP to port 443"),
        (http("{name: 'a.test:81', port: 8080}"), "", "port is not applied"),
        (schedule("0 3 * * * *"), "", 'write "0 3 * * *" for every day, or "3 * * * *" for'),
        ("", "verify_at: TZ=UTC 0 3 * * * *", '"TZ=UTC 0 3 * * *" for every day'),
        ("", "dump: pg_dump db | gzip, restore: a", "dump: no shell runs this"),
        ("", "dump: a, restore: [gunzip, '|', b]", "restore: no shell runs this"),
        ("post_start: [{command: a && b}]", "", "command: no shell runs this"),
    ],
)
def test_what_is_hardly_meant_gets_a_warning(service: str, volume: str, words: str) -> None:
    (notice,) = loaded(service, volume).notices
    assert notice.mark.line == (3 if service else 4)
    assert words in notice.text


@pytest.mark.parametrize(
    ("service", "volume"),
    [
        (http("'a.test:8080'", "ports: ['8080:80'], expose: [8080]"), ""),
        (http("'a.test:80'", "ports: ['80:80', '443:443']"), ""),
        (schedule("0 */5 * * * *"), "dump: sh -c 'a | b', restore: [sh, -c, 'c | d']"),
        (schedule("30 0 3 * * *"), ""),
    ],
)
def test_what_is_meant_gets_none(service: str, volume: str) -> None:
    assert not loaded(service, volume).notices


def test_a_rollback_that_fails_pauses() -> None:
    project = loaded("deploy: {rollback_config: {failure_action: rollback}}")
    config = project.compose.services[0].deploy.rollback_config
    assert config is not None
    assert config.failure_action == "pause"
    assert "a.yml:3: " in str(project.notices[0])
    assert "'rollback' is treated as 'pause'" in project.notices[0].text
