"""`stack node add` and `stack node uninstall` on hosts that have only systemd, sshd and apt.

The tests share three hosts, and each begins where the one before has ended. h1 has ufw, the
logins of h2 have zsh, and h3 has a Docker Engine already. The laptop's client is installed from a
wheel. The reduced run ends when two managers have founded the cluster.
"""

import contextlib
import json
import platform
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from stack.engine_api.code_feature import reported_code
from stack.hosts.building.interpreter import INTERPRETER_LOCK
from tools.lab.cluster import wait_for
from tools.lab.host import ROOT, environment
from tools.lab.lab import Lab
from tools.lab.programs import tool
from tools.lab.ssh_hosts import PASSWORD, SshHosts
from tools.lab.systemd_host import SYSTEMD
from tools.support.packages import install_client, release_archive
from tools.support.small_image import SMALL, busybox_archive

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(1800),  # hosts install their packages
]

HOSTS = (1, 2, 3)
SHOP = f"""
services:
  web:
    image: {SMALL}
    init: true
    command: [busybox, nc, -ll, -p, "8000", -e, busybox, nc, db, "8000"]
    ports: ["8080:8000"]
    deploy: {{mode: global}}
  db:
    image: {SMALL}
    init: true
    command: [sh, -c, "echo row >>/data/rows; exec busybox nc -ll -p 8000 -e cat /data/rows"]
    volumes: [data:/data]
volumes: {{data: {{}}}}
"""
FOUNDERS = ("admin@h1", "cloud@h2", "root@far")
ANOTHER_REFUSAL = pytest.mark.variant(of="test_a_host_that_does_not_suit_is_refused[full]")


class Site:
    """The hosts, what they were like at first, and the user at the laptop."""

    def __init__(self, hosts: SshHosts, directory: Path) -> None:
        self.hosts = hosts
        self.client = str(install_client(directory))
        self._cache = str(directory)
        self.package = ("--package", str(release_archive()))
        for name in ("zsh", "sudo-rs", "old-sudo-rs", "old-restic"):
            tool(name)  # hosts see what is there when they start
        hosts.up(len(HOSTS))
        hosts.install(1, "ufw")
        hosts.run(1, "ufw logging off; ufw allow 22/tcp; ufw allow 8080/tcp; ufw --force enable")
        hosts.run(3, "dpkg --purge --force-depends rsync restic wireguard-go")
        hosts.run(2, f"cp {tool('zsh').resolve()}/bin/zsh /bin/zsh")
        hosts.run(2, "usermod -s /bin/zsh cloud; usermod -s /bin/zsh root")
        self.at_first = {host: hosts.state(host) for host in HOSTS}

    def stack(self, *arguments: str, code: int = 0, password: str = PASSWORD) -> str:
        variables = {"STACK_SUDO_PASSWORD": password, "XDG_CACHE_HOME": self._cache}
        variables["PYTHONPATH"] = ""  # which could put this checkout before the installed code
        done = self.hosts.on_laptop(self.client, *arguments, variables=variables)
        assert done.returncode == code, done.stdout + done.stderr
        assert PASSWORD not in done.stdout + done.stderr
        return done.stdout + done.stderr

    def add(self, *arguments: str, code: int = 0, password: str = PASSWORD) -> str:
        return self.stack("node", "add", *self.package, *arguments, code=code, password=password)

    def deploy(self, name: str, text: str) -> str:
        (file := self.hosts.home / f"{name}.yml").write_text(text)
        return self.stack("deploy", "-c", str(file), "--resolve-image", "never", name)

    def give_image(self, host: int, name: str, archive: bytes) -> None:
        self.hosts.path_in(host, "/root/image.tar").write_bytes(archive)
        self.hosts.run(host, f"docker import /root/image.tar {name}; rm /root/image.tar")

    def address(self, host: int) -> str:
        return self.hosts.lab.host(host).address

    def roles(self) -> dict[str, str]:
        said = self.stack("node", "ls", "--format", "{{.Hostname}},{{.Status}},{{.ManagerStatus}}")
        rows = (line.split(",") for line in said.splitlines() if line.startswith("h"))
        return {row[0]: "manager" if row[2] else "worker" for row in rows if row[1] == "Ready"}

    def changes(self, *hosts: int) -> list[str]:
        return [
            f"h{host}: {line}"
            for host in hosts
            for line in sorted(self.hosts.state(host) ^ self.at_first[host])
        ]

    @contextlib.contextmanager
    def changed(self, host: int, change: str, undo: str) -> Iterator[None]:
        self.hosts.run(host, change)
        try:
            yield
        finally:
            self.hosts.run(host, undo)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Lab("node-add", subnet="10.94.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        yield Site(SshHosts(lab, with_engine=[3]), tmp_path_factory.mktemp("laptop"))


def failure(said: str, host: str) -> str:
    (line,) = (one for one in said.splitlines() if one.split()[:2] == [host, "failed:"])
    return line


def test_new_keys_are_shown_and_hosts_without_root_are_refused(site: Site) -> None:
    with site.changed(3, "mv /usr/bin/sudo /usr/bin/away", "mv /usr/bin/away /usr/bin/sudo"):
        said = site.add("admin@h1", "cloud@h3", "nobody@h2", code=1, password="wrong")
    assert "wrong password" in failure(said, "admin@h1")
    assert "there is no sudo" in failure(said, "cloud@h3")
    assert "cannot log in" in failure(said, "nobody@h2")
    assert site.hosts.run(1, "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key").split()[1] in said


def test_a_changed_key_is_refused_also_behind_a_jump_host_and_against_the_configuration(
    site: Site,
) -> None:
    config, known = site.hosts.home / ".ssh/config", site.hosts.home / ".ssh/known_hosts"
    other = " ".join((site.hosts.home / ".ssh/key.pub").read_text().split()[:2])
    known.write_text(f"{known.read_text()}changed {other}\n")
    config.write_text(
        f"{config.read_text()}Host far\n HostName {site.address(3)}\n ProxyJump root@h1\n"
        f"Host changed\n HostName {site.address(2)}\n HostKeyAlias changed\n ProxyJump root@h1\n"
        " StrictHostKeyChecking no\n"
    )
    assert "host key has changed" in failure(site.add("root@changed", code=1), "root@changed")


@pytest.mark.parametrize(
    ("change", "undo", "reason"),
    [
        pytest.param("mount -t tmpfs -o size=9m full /opt", "umount /opt", "9 MB", id="full"),
        pytest.param(
            "mkdir -p /snap/bin; touch /snap/bin/docker",
            "rm -r /snap",
            "from snap",
            id="snap",
            marks=ANOTHER_REFUSAL,
        ),
        pytest.param(
            "systemd-run --unit own --socket-property ListenStream=/run/user/7/docker.sock true",
            "systemctl stop own.socket; rm -r /run/user",
            "rootless",
            id="rootless",
            marks=ANOTHER_REFUSAL,
        ),
    ],
)
def test_a_host_that_does_not_suit_is_refused(
    site: Site, change: str, undo: str, reason: str
) -> None:
    with site.changed(2, change, undo):
        said = site.add("root@h2", code=1)
    assert reason in failure(said, "root@h2")
    assert "copying" not in said


@pytest.mark.variant(of="test_new_keys_are_shown_and_hosts_without_root_are_refused")
@pytest.mark.parametrize("release", ["sudo-rs", "old-sudo-rs"])
def test_sudo_rs_runs_the_steps_and_its_refusals_are_explained(site: Site, release: str) -> None:
    """It needs the C library of its own release of Debian, so its sshd has mounts of its own."""
    there, libraries = tool(release).resolve(), f"/usr/lib/{platform.machine()}-linux-gnu"
    mounts = [
        f"{file}:{libraries}/{file.name}" for file in there.glob(f"{libraries[1:]}/l*.so.*")
        if Path(libraries, file.name).exists()
    ]  # fmt: skip
    change = (
        f"install -m 4755 {there}/usr/lib/cargo/bin/sudo /usr/local/bin/sudo;"
        f" systemd-run -u other -p Type=notify -p 'BindReadOnlyPaths={' '.join(mounts)}'"
        " -p TemporaryFileSystem=/opt:size=9m /usr/sbin/sshd -D -p 23 -o PidFile=none"
    )
    with site.changed(3, change, "systemctl stop other; rm /usr/local/bin/sudo"):
        assert "9 MB" in site.add("admin@h3:23", code=1)
        assert "wrong password" in site.add("admin@h3:23", code=1, password="wrong")
        assert "set STACK_SUDO_PASSWORD" in site.add("admin@h3:23", code=1, password="")
        version = site.hosts.on_laptop("ssh", "-p23", "admin@h3", "sudo --version 2>&1")
        assert "sudo-rs" in version.stdout


def test_a_minimal_host_gets_certificates_and_time_zones(site: Site) -> None:
    bare = "mount -t tmpfs none /etc/ssl/certs; mount -t tmpfs none /usr/share/zoneinfo"
    missing = f"has() {{ command -v $1 >&2; }}; . {ROOT}/stack/hosts/steps.sh; missing"
    usual = site.hosts.run(2, missing).split()
    minimal = site.hosts.run(2, f"unshare --mount sh -c '{bare}; {missing}'").split()
    assert {*minimal} - {*usual} == {"ca-certificates", "tzdata"}


def test_the_same_command_finishes_after_a_cut_cable_and_a_locked_apt(site: Site) -> None:
    hosts = site.hosts
    hosts.run(3, "systemctl -q enable --now docker")
    hosts.run(3, f"docker swarm init --advertise-addr {site.address(3)}")
    lock = "import fcntl, time; f = open('/var/lib/dpkg/lock-frontend', 'w'); fcntl.lockf(f, 2)"
    hosts.run(1, f'systemd-run --unit busy /usr/bin/python3 -c "{lock}; time.sleep(600)"')
    hosts.run(1, "ufw limit 22/tcp")
    said = []
    with subprocess.Popen(
        hosts.argv_on_laptop(site.client, "node", "add", *site.package, *FOUNDERS),
        env={**environment(), "STACK_SUDO_PASSWORD": PASSWORD},
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True,
    ) as adding:  # fmt: skip
        assert adding.stdout is not None
        for line in adding.stdout:
            said.append(line)
            if line.startswith("cloud@h2  installing"):
                hosts.lab.link(2, "down")
            if "waiting for another program that uses apt" in line:
                hosts.run(1, "systemctl stop busy")
    hosts.run(1, "ufw allow 22/tcp")
    assert adding.returncode == 1, said
    assert any(line.startswith("admin@h1  waiting") for line in said)
    assert "connection was lost" in failure("".join(said), "cloud@h2")
    assert site.roles() == {"h1": "manager"}
    assert site.address(2) not in hosts.run(1, "ufw status")

    hosts.lab.link(2, "up")
    again = site.add(*FOUNDERS, code=1)
    assert "copying" not in again
    assert "swarm mode" in failure(again, "root@far")
    assert site.roles() == {"h1": "manager", "h2": "manager"}
    for host in (1, 2):
        log = hosts.run(host, "journalctl -t sudo --no-pager")
        assert "COMMAND=" in log
        assert PASSWORD not in log
        assert "SWMTKN" not in log


@pytest.mark.parametrize("unit", ["stackd", "stack-netd"])
def test_the_daemons_run_on_the_python_that_the_packages_ship(site: Site, unit: str) -> None:
    """Most other tests use the Python of `.venv`, which is older and checks certificates less."""
    locked = INTERPRETER_LOCK.read_text()
    for host in (1, 2):
        pid = site.hosts.run(host, f"systemctl show --value --property MainPID {unit}").strip()
        interpreter = site.hosts.run(host, f"readlink /proc/{pid}/exe").strip()
        assert Path(interpreter).match("/opt/stackyard-*/python/bin/python3.*")
        version = site.hosts.run(host, f"{interpreter} --version").split()[1]
        assert f"/python-{version}-" in locked


@pytest.mark.variant(of="test_the_same_command_finishes_after_a_cut_cable_and_a_locked_apt")
def test_the_third_manager_is_let_in_later_with_a_package_that_the_client_builds(
    site: Site,
) -> None:
    hosts = site.hosts
    hosts.run(3, "docker swarm leave --force")
    old_restic = f"cp {tool('old-restic').resolve()}/usr/bin/restic /usr/local/bin"
    with site.changed(3, old_restic, "rm /usr/local/bin/restic"):
        said = site.stack("node", "add", "root@far")
    assert "building the package" in said
    assert "restic 0.11.0" in said
    hosts.run(3, "ls /opt/stackyard-*/python/lib/python3.*/site-packages/stack/cli/__pycache__")
    assert site.roles() == {"h1": "manager", "h2": "manager", "h3": "manager"}
    rules = [
        line.split() for line in hosts.run(1, "ufw status").splitlines() if "stackyard" in line
    ]
    assert sorted((rule[0], rule[2]) for rule in rules) == [
        (port, site.address(host))
        for port in ("2377/tcp", "2378/tcp", "4788/udp", "4789/udp")
        for host in (2, 3)
    ]


@pytest.mark.variant(of="test_the_same_command_finishes_after_a_cut_cable_and_a_locked_apt")
def test_the_client_has_brought_the_code_of_the_release(site: Site) -> None:
    """h1 has the archive of `scripts/package`, and h3 the one that the client has built."""
    nodes = json.loads(site.stack("node", "inspect", "h1", "h3"))
    (code,) = {reported_code(node["Description"]["Features"]) for node in nodes}
    assert code
    assert site.stack("cluster", "upgrade", "--dry-run").startswith("All nodes run")


@pytest.mark.variant(of="test_the_same_command_finishes_after_a_cut_cable_and_a_locked_apt")
def test_the_laptop_deploys_without_any_setting(site: Site) -> None:
    hosts = site.hosts
    for host in HOSTS:
        site.give_image(host, SMALL, busybox_archive())
    for name in ("h2", "h3"):  # so that the data is on h1
        site.stack("node", "update", "--availability", "pause", name)
    site.deploy("shop", SHOP)
    for name in ("h2", "h3"):
        site.stack("node", "update", "--availability", "active", name)
    wait_for("the row", lambda: _rows(site) == ["row"])
    assert "admin@h1" in site.stack("audit", "--stack", "shop"), "the user behind sudo"
    refused = hosts.on_laptop(site.client, "-H", "ssh://guest@h1", "ls")
    assert "Permission denied" in refused.stderr


@pytest.mark.variant(of="test_the_same_command_finishes_after_a_cut_cable_and_a_locked_apt")
def test_a_remote_token_opens_the_firewall_and_needs_no_login(site: Site) -> None:
    addresses = [f"--address={site.address(host)}" for host in HOSTS]  # h1 is to come first
    said = site.stack("token", "create", "ci", "--stack", "news", "--remote", *addresses)
    assert "2372/tcp" in site.hosts.run(1, "ufw status")
    [token] = (word for word in said.split() if word.startswith("stk_"))
    (site.hosts.home / "token").write_text(token)
    listed = site.stack(f"--token-file={site.hosts.home}/token", "ls")
    assert "shop" not in listed
    assert "going on with" not in listed


@pytest.mark.variant(of="test_the_same_command_finishes_after_a_cut_cable_and_a_locked_apt")
def test_the_sudo_rule_is_off_while_its_manager_is_demoted(site: Site) -> None:
    def has_rule() -> bool:
        return "dial-stdio" in site.hosts.run(1, "sudo -l -U admin")

    assert has_rule()
    site.stack("-H", "ssh://root@h2", "node", "demote", "h1")
    wait_for("the rule to be off", lambda: not has_rule())
    site.stack("-H", "ssh://root@h2", "node", "promote", "h1")
    use = (site.client, "cluster", "use", "admin@h1")
    wait_for("the laptop to get in again", lambda: not site.hosts.on_laptop(*use).returncode)


@pytest.mark.variant(of="test_the_same_command_finishes_after_a_cut_cable_and_a_locked_apt")
def test_a_manager_goes_only_when_its_data_has_a_place(site: Site) -> None:
    assert "shop_data" in site.stack("node", "uninstall", "h1", code=1)
    site.stack("node", "uninstall", "h1", "--volumes", "move")
    assert site.roles() == {"h2": "manager", "h3": "manager"}
    wait_for("the old rows and a new one", lambda: _rows(site) == ["row"] * 2)
    assert not (left := site.changes(1)), "\n".join(left)


@pytest.mark.variant(of="test_the_same_command_finishes_after_a_cut_cable_and_a_locked_apt")
def test_the_last_nodes_leave_nothing_but_an_engine_that_was_there(site: Site) -> None:
    command = ("node", "uninstall", "cloud@h2", "h3", "--volumes", "delete")
    assert "--yes" in site.stack(*command, code=2)
    backup = "/var/lib/docker/stackyard-copies/lost_data/run/files"
    for host in (2, 3):
        site.hosts.run(host, f"mkdir -p {backup}; echo row >{backup}/rows")
    edited = "/etc/needrestart/conf.d/stackyard.conf"
    site.hosts.run(3, f"echo '# mine' >>{edited}")
    said = site.stack(*command, "--yes")
    assert "lost_data" in said
    site.hosts.run(3, f"rm {edited}")
    assert "stackyard" not in site.hosts.run(3, "ls /var/lib/docker")
    assert not (left := site.changes(2)), "\n".join(left)
    assert [line for line in site.changes(3) if "stk" in line or "stack" in line] == []
    assert site.hosts.run(3, "docker ps -aq; docker volume ls -q") == ""
    assert not (site.hosts.home / ".docker/stackyard.json").exists()


def _rows(site: Site) -> list[str]:
    asking = ("busybox", "nc", "-w", "3", site.address(3), "8080")
    return site.hosts.on_laptop("sh", "-c", 'sleep 1 | "$@"', "sh", *asking).stdout.split()
