"""Settings that count on one server's engine are noticed, and fail no script with --strict."""

from functools import partial
from pathlib import Path

import pytest

from stack.check.check import check
from stack.check.mounted_settings import settings_on_disk
from stack.check.rule import Severity
from stack.compose.source import Source, SourceFile
from stack.features.migrate.server_settings import settings_on_server
from tests.unit.stack.check.checked_projects import look, web
from tests.unit.stack.migrate.servers import HOST

SOCKET = "volumes: [/var/run/docker.sock:/var/run/docker.sock]"
FRONT = "  front: {image: 'nginx:1.27', container_name: door}"
SUBNET = "networks: {default: {ipam: {config: [{subnet: 172.20.0.0/24}]}}}"


def messages(rule: str, text: str) -> str:
    found = [one for one in look(text) if one.rule == rule]
    assert all(one.severity is Severity.NOTE for one in found)
    assert "canary" not in str(found)
    return " ".join(one.message for one in found)


@pytest.mark.parametrize(
    ("text", "named"),
    [
        (web("environment: {PROXIES: 'canary, 172.16.0.0/12'}"), "172.16.0.0/12"),
        (web("environment: {TRUSTED_PROXY: 172.18.0.2}"), "172.18.0.2"),
        (web("command: [serve, --forwarded-allow-ips, 172.18.0.0/16]"), "172.18.0.0/16"),
        (web("configs: [c]", top="configs: {c: {content: 'allow 172.17.0.0/16;'}}"), "172.17"),
        (web("environment: {PROXIES: '10.0.0.0/8,172.16.0.0/12'}"), ""),
        (web("environment: {PROXIES: '172.16.0.0/12 10.192.0.0/10'}"), ""),
        (web("environment: {PROXIES: 172.20.0.0/24}", top=SUBNET), ""),
        (web("environment: {DB: 172.20.0.7, VPC: 172.31.0.0/16, CDN: 172.64.0.0/13}"), ""),
        (web("environment: {ALLOW: 172.16.0.999/77}"), ""),
    ],
)
def test_a_trusted_range_of_docker_is_named_unless_it_still_fits(text: str, named: str) -> None:
    said = messages("trusted-range", text)
    assert named in said
    assert bool(said) == bool(named)


def test_mounted_files_are_searched_without_their_comments(tmp_path: Path) -> None:
    (tmp_path / "conf/sites").mkdir(parents=True)
    (tmp_path / "conf/sites/a.conf").write_text("set_real_ip_from 172.16.0.0/12;")
    (tmp_path / "conf/old.conf").write_text("  # allow 172.16.0.0/12;")
    (tmp_path / "conf/access.log").write_text("172.18.0.1 GET /allow")
    (tmp_path / "rules").write_text("host all all 172.18.0.0/16 md5")
    text = web("volumes: ['./conf:/conf:ro', './rules:/rules:ro', './missing:/m']")
    source = Source((SourceFile(str(tmp_path / "a.yml"), text.encode()),), str(tmp_path), {})
    files = [one.message.split()[0] for one in check(source, "shop") if one.rule == "trusted-range"]
    assert files == [f"{tmp_path}/conf/sites/a.conf", f"{tmp_path}/rules"]
    for path in ("conf", "rules", "missing"):
        found = [
            dict(read(f"{tmp_path}/{path}", is_of_project=True))
            for read in (settings_on_disk, partial(settings_on_server, HOST))
        ]
        assert found[0] == found[1]


@pytest.mark.parametrize(
    ("lines", "domain", "fix"),
    [
        ("proxy_set_header X-Forwarded-Proto $scheme;", "a.test", "$http_x_forwarded_proto;"),
        ("proxy_set_header X-Forwarded-Proto $scheme;", "", ""),
        ("# proxy_set_header X-Forwarded-Proto $scheme;", "a.test", ""),
        ("proxy_set_header X-Forwarded-Proto $http_x_forwarded_proto;", "a.test", ""),
        ("allow 192.0.2.0/24; deny all;", "a.test", "set_real_ip_from 10.192.0.0/10;"),
        ("allow 2001:db8::/32;", "a.test", "set_real_ip_from 10.192.0.0/10;"),
        ("allow 192.0.2.1; set_real_ip_from 10.192.0.0/10;", "a.test", ""),
        ("allow all; allow 127.0.0.1;", "a.test", ""),
    ],
)
def test_an_nginx_with_a_domain_must_read_the_headers_of_the_proxy(
    tmp_path: Path, lines: str, domain: str, fix: str
) -> None:
    (tmp_path / "nginx.conf").write_text(lines)
    http = f", x-stack: {{http: {domain}}}" if domain else ""
    text = f"services: {{web: {{image: nginx, volumes: ['./nginx.conf:/n.conf:ro']{http}}}}}"
    source = Source((SourceFile(str(tmp_path / "a.yml"), text.encode()),), str(tmp_path), {})
    fixes = [one.instead for one in check(source, "shop") if one.rule == "trusted-range"]
    assert [fix in found for found in fixes] == ([True] if fix else [])


def test_the_address_of_dockers_bridge_counts_as_host_gateway() -> None:
    assert messages("host-gateway", web("environment: {DB: 'canary@172.17.0.1:5432'}"))
    assert not messages("host-gateway", web("environment: {DB: 172.17.0.12}"))


@pytest.mark.parametrize(
    ("lines", "is_named"),
    [
        ((SOCKET, "command: -notify-sighup door -watch"), True),
        ((SOCKET, "environment: {RELOAD: 'docker exec door nginx -s reload'}"), True),
        ((SOCKET, "labels: {ofelia.job-exec.a.container: door}"), True),
        ((SOCKET, "environment: {NGINX_PROXY_CONTAINER: door}"), False),
        ((SOCKET, "environment: {A: 'http://door/', B: 'door:80', DB_HOST: door}"), False),
        (("command: ping door",), False),
    ],
)
def test_a_containers_name_is_noticed_beside_the_socket(
    lines: tuple[str, ...], *, is_named: bool
) -> None:
    assert ("door" in messages("container-reference", web(*lines) + FRONT)) == is_named
