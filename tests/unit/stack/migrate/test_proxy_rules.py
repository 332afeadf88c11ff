"""Which rules of a front proxy become domains. No path may lose its login on the way."""

import pytest

from stack.check.traefik_routes import hosts_in, http_line
from stack.engine_api.front_proxies import Program
from stack.features.migrate.production import caddy, nginx, nginx_proxy, traefik
from stack.features.migrate.production.proxy_rules import Backend, OldProxy, judged

ROUTER = "traefik.http.routers"
SIMPLE = {f"{ROUTER}.blog.rule": "Host(`a.test`)"}
LOGIN = {"traefik.http.middlewares.auth.basicauth.users": "me:canary"}
WEB = Backend("blog", "web", frozenset({"web", "blog-web-1"}), exposed=(8000,))
PASS = "location / { proxy_pass http://blog-web-1:8000; }"


class Files(dict):
    read = dict.get

    def below(self, directory):
        return [path for path in self if path.startswith(f"{directory}/")]


def proxy(*backends, command="", files=(), environment=()):
    program = Program("proxy", command.split(), dict(environment), {}, (80, 443))
    return OldProxy(program, frozenset({80, 443}), Files(files), backends or (WEB,))


def outcome(rules):
    """The value of x-stack.http, and the text about the rules that are left behind."""
    rules = judged(list(rules))
    line = http_line(route for rule in rules if not rule.lost for route in rule.routes)
    left = (rule for rule in rules if rule.lost and not rule.ends_with_proxy)
    lost = "; ".join(f"{rule.name}: {', '.join(rule.lost)}" for rule in left)
    assert "canary" not in lost
    return line.removeprefix("x-stack: {http: ").removesuffix("}"), lost


def of_traefik(labels, **settings):
    return outcome(traefik.rules_of(proxy(WEB._replace(labels=labels), **settings)))


def of_nginx(sites, http=""):
    files = {
        "/etc/nginx/nginx.conf": f"events {{}} http {{ {http} include conf.d/*.conf; }}",
        "/etc/nginx/conf.d/sites.conf": sites,
        "/etc/nginx/conf.d/sites.conf.off": "deny all;",
        "/etc/nginx/private": "allow 10.0.0.0/8; deny all;",
    }
    return outcome(nginx.rules_of(proxy(files=files)))


def test_traefiks_dashboard_and_redirects_to_https_keep_no_domain_back():
    labels = {
        f"{ROUTER}.api.rule": "PathPrefix(`/dashboard`)",
        f"{ROUTER}.api.service": "api@internal",
        f"{ROUTER}.api.middlewares": "auth",
        f"{ROUTER}.all.rule": "HostRegexp(`.+`)",
        f"{ROUTER}.all.entrypoints": "web",
        f"{ROUTER}.all.middlewares": "secure",
        "traefik.http.middlewares.secure.redirectScheme.scheme": "https",
    }
    assert of_traefik(SIMPLE | LOGIN | labels) == ('"a.test:8000"', "")


@pytest.mark.parametrize(
    ("rule", "domains"),
    [
        ("Host(`b.test`)", '"a.test:8000"'),
        ("Host(`b.test`) && (Path(`/a`) || Path(`/b`))", '"a.test:8000"'),
        ("Host(`a.test`) && PathPrefix(`/admin`)", "[]"),
        ("Host(`A.test`) && Method(`POST`)", "[]"),
        ("PathPrefix(`/admin`)", "[]"),
        ("Host(`b.test`) && Path(`/a`) || Path(`/admin`)", "[]"),
        ("!Host(`b.test`)", "[]"),
    ],
)
def test_a_router_with_a_login_keeps_back_each_domain_that_it_may_cover(rule, domains):
    labels = {f"{ROUTER}.admin.rule": rule, f"{ROUTER}.admin.middlewares": "auth@docker"}
    found, lost = of_traefik(SIMPLE | LOGIN | labels)
    assert found == domains
    assert "the router admin of blog_web: the middleware auth (basicauth)" in lost


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ({"command": "--entryPoints.web.http.middlewares auth@file"}, "middleware auth@file"),
        ({"environment": {"TRAEFIK_ENTRYPOINTS_WEB_HTTP_MIDDLEWARES": "a"}}, "middleware a"),
        (
            {"files": {"/etc/traefik/traefik.yml": "entryPoints: {w: {http: {middlewares: [a]}}}"}},
            "middleware a",
        ),
        (
            {
                "command": "--configFile=/t.toml",
                "files": {
                    "/t.toml": "[providers.file]\ndirectory = '/d'",
                    "/d/a.yml": "http: {routers: {x: {rule: 'Path(`/a`)', middlewares: [a]}}}",
                },
            },
            "the router x of Traefik's files",
        ),
        (
            {"command": "--providers.file.filename=/a.yml", "files": {"/a.yml": "{{ canary"}},
            "the file /a.yml",
        ),
        ({"command": "--providers.docker.constraints=canary"}, "providers.docker.constraints"),
        ({"command": "--entrypoints.web.address=:8080"}, "not the public port"),
    ],
)
def test_what_traefik_adds_outside_of_labels_keeps_the_domains_back(settings, named):
    found, lost = of_traefik({**SIMPLE, f"{ROUTER}.blog.entrypoints": "web"}, **settings)
    assert found == "[]"
    assert named in lost


def test_a_container_that_traefik_does_not_serve_gets_no_domain():
    assert of_traefik(SIMPLE, command="--providers.docker.exposedByDefault=false") == ("[]", "")
    assert of_traefik({**SIMPLE, "traefik.enable": "false"}) == ("[]", "")


def test_a_tcp_router_is_named():
    _, lost = of_traefik({**SIMPLE, "traefik.tcp.routers.ssh.rule": "HostSNI(`*`)"})
    assert "another protocol than HTTP" in lost


def test_two_projects_cannot_have_one_domain():
    rule = {f"{ROUTER}.api.rule": "Host(`a.test`) && PathPrefix(`/api`)"}
    backends = (WEB._replace(labels=SIMPLE), Backend("api", "web", labels=rule))
    found, lost = outcome(traefik.rules_of(proxy(*backends)))
    assert found == "[]"
    assert "a domain that the project api has too" in lost


def test_all_alternatives_of_a_rule_count_as_its_hosts():
    assert hosts_in("Host(`a.test`) || Host(`b.test`) && Path(`/`)") == ["a.test", "b.test"]


def test_the_usual_nginx_with_certbot_is_simple():
    sites = """
        upstream app { server web:8000; }
        server { listen 80 default_server; return 444; }
        server { server_name localhost; location / { root /usr/share/nginx/html; } }
        server {
            listen [::]:80; server_name a.test;  # auth_basic off;
            location /.well-known/acme-challenge/ { root /var/www/certbot; }
            location / { return 301 https://$host$request_uri; }
        }
        server {
            listen 443 ssl; server_name a.test; ssl_certificate "/a;b.pem";
            location / { proxy_pass http://app; proxy_set_header Host $host; }
            location /api/ { proxy_pass http://blog-web-1:9000/; }
        }
    """
    routes = '["a.test:8000", {name: "a.test:9000/api", strip_prefix: true}]'
    assert of_nginx(sites, "sendfile on;") == (routes, "")


@pytest.mark.parametrize(
    ("http", "server", "named"),
    [
        ("auth_basic canary;", "", "auth_basic"),
        ("", "include private;", "deny"),
        ("", "include missing;", "include"),
        ("", "location ~ /admin { return 404; }", "return"),
        ("", "location /static { alias /static; }", "alias"),
        ("", "if ($http_key != canary) { return 403; }", "directive if"),
        ("", "ssl_verify_client on;", "ssl_verify_client"),
        ("", "proxy_set_header Authorization canary;", "proxy_set_header"),
        ("", "listen 8080;", "another port"),
        ("", "location /b { proxy_pass http://me:canary@other; }", "not one service"),
    ],
)
def test_whatever_else_nginx_does_keeps_the_whole_domain_back(http, server, named):
    found, lost = of_nginx(f"server {{ server_name a.test; {server} {PASS} }}", http)
    assert found == "[]"
    assert named in lost


@pytest.mark.parametrize(
    ("variables", "files", "domains"),
    [
        ({}, {"/etc/nginx/conf.d/default.conf": "server {}"}, '"a.test:8000"'),
        ({"VIRTUAL_PORT": "81"}, {"/etc/nginx/htpasswd/b.test": "canary"}, '"a.test:81"'),
        ({}, {"/etc/nginx/vhost.d/a.test": "client_max_body_size 1g;"}, '"a.test:8000"'),
        ({}, {"/etc/nginx/htpasswd/a.test": "canary"}, "[]"),
        ({}, {"/etc/nginx/vhost.d/default_location": "deny all;"}, "[]"),
        ({}, {"/etc/nginx/conf.d/own.conf": "deny all;"}, "[]"),
        ({}, {"/etc/nginx/certs/a.test.ca.crt": ""}, "[]"),
        ({"NETWORK_ACCESS": "internal"}, {}, "[]"),
        ({"VIRTUAL_PROTO": "fastcgi"}, {}, "[]"),
    ],
)
def test_nginx_proxy(variables, files, domains):
    backend = WEB._replace(environment={"VIRTUAL_HOST": "a.test", **variables})
    found, lost = outcome(nginx_proxy.rules_of(proxy(backend, files=files)))
    assert (found, bool(lost)) == (domains, domains == "[]")


@pytest.mark.parametrize(
    ("text", "domains"),
    [
        ("a.test\r\nreverse_proxy web:81\r\n", '"a.test:81"'),
        (
            "{\nemail a@a.test\n}\na.test,\nb.test {\nencode gzip\nreverse_proxy web\n}",
            '["a.test:80", "b.test:80"]',
        ),
        ("a.test {\n# staff,\nbasic_auth {\nme canary\n}\nreverse_proxy web\n}", "[]"),
        ("(own) {\nabort\n}\na.test {\nimport own\nreverse_proxy web\n}", "[]"),
        ("a.test {\nreverse_proxy /api/* web\n}", "[]"),
        ("a.test:8443 {\nreverse_proxy web\n}", "[]"),
        ("import sites/*\na.test {\nreverse_proxy web\n}", "[]"),
    ],
)
def test_a_caddyfile(text, domains):
    found, lost = outcome(caddy.rules_of(proxy(files={"/etc/caddy/Caddyfile": text})))
    assert (found, bool(lost)) == (domains, domains == "[]")


def test_the_labels_of_caddy_docker_proxy():
    labels = {
        "caddy_0": "a.test",
        "caddy_0.reverse_proxy": "{{upstreams 8000}}",
        "caddy_1": "b.test",
        "caddy_1.reverse_proxy": "{{upstreams}}",
        "caddy_1.basic_auth.canary": "canary",
    }
    found, lost = outcome(caddy.rules_of_labels(proxy(WEB._replace(labels=labels))))
    assert found == '"a.test:8000"'
    assert lost == "the label caddy_1 of blog_web: the directive basic_auth"
