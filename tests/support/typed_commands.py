"""The commands in README.md and the documents, and which tests type them.

`commands` finds them, and a check compares them with what tests type (`Typed`) and with `NOT_TYPED`, so
that a command which is new in a document is typed by a test, or named here with the reason.
"""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

ROOT = Path(__file__).parents[2]
README: Final = "README.md"
DEPLOY_GUIDE: Final = "docs/guide/deploy.md"
INSTALL_GUIDE: Final = "docs/guide/install.md"
INSTALL: Final = "docs/reference/installation.md"
_ABOUT_OPERATIONS: Final = (
    "alerts",
    "autolock",
    "certificates",
    "dashboard",
    "disaster-recovery",
    "exec",
    "forbid",
    "installation",
    "logs",
    "maintenance",
    "managers",
    "metrics",
    "monitoring",
    "networking",
    "offsite-backups",
    "troubleshooting",
    "upgrade",
)
DOCUMENTS: Final = (
    README,
    *sorted(str(path.relative_to(ROOT)) for path in (ROOT / "docs/guide").glob("*.md")),
    *(f"docs/reference/{name}.md" for name in _ABOUT_OPERATIONS),
)

_BLOCK = re.compile(r"^(?:<!-- (\w+) -->\n)?```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)

_INSTALLS = "installs the package; scripts/bootstrap has done so for the tests"
_SERVICES = "tests/integration/test_install.py does, on a host with systemd"
_PAGE = "tests/e2e/access/test_dashboard_access.py does, with a browser's requests"
_SSH = "tests/e2e/hosts/test_node_add.py does, on hosts with systemd and sshd"
_SYSTEMD = "a host of the lab has no systemd"

NOT_TYPED: Final = {
    "scripts/demo": "brings up three hosts of its own beside those of the tests",
    "scripts/check": "runs the tests",
    "docker network ls -q -f label=com.stackyard.network-of -f driver=null"
    " | xargs -r docker network rm": "needs a node that has gone back to the last release",
    "python3.15 -m venv /opt/stackyard && sudo /opt/stackyard/bin/pip install .": _INSTALLS,
    "/opt/stackyard/bin/stackd install": _SERVICES,
    "stackd install --log-level debug": _SERVICES,
    **dict.fromkeys(
        (
            "apt install ./stackyard_VERSION_ARCH.deb",
            "tar -xf stackyard-VERSION-linux-ARCH.tar.gz -C /opt",
            "/opt/stackyard-VERSION/bin/stackd install",
        ),
        "tests/integration/test_packages.py installs both, on a host with systemd",
    ),
    "uv tool install .": "`scripts/soak install` does, with a mirror of PyPI in the lab",
    "stack node add root@h1 root@h2 root@h3": _SSH,
    "stack node add root@h4": _SSH,
    "stack node uninstall h3 --volumes move": _SSH,
    "uv tool install --reinstall .": "`scripts/soak install` does, before its upgrade",
    "stack node promote h4": "typed with another node's name, for the page about managers",
    "stack backup ls": "tests/e2e/backups/test_backups.py does",
    "stack restart web": "tests/e2e/volumes/test_anonymous_volumes.py does",
    "stack rollback shop 1": "tests/e2e/stacks/test_stacks.py does",
    **dict.fromkeys(
        ("stack proxy up", "stack proxy"),
        "tests/e2e/proxy/test_proxy.py does, with a certificate authority in the lab",
    ),
    **dict.fromkeys(
        (
            "stack team add alice",
            "stack team add bob --read-only --expires 90d",
            "stack team login",
        ),
        "tests/e2e/managers/test_team.py does; it logs in with --plain-file",
    ),
    **dict.fromkeys(
        (
            "stack -H ssh://root@ADDRESS cluster init --force-new-cluster",
            "stack --context default node add root@ADDRESS",
            "stack -H ssh://root@ADDRESS cluster leave --force",
        ),
        "tests/e2e/hosts/test_two_servers.py does",
    ),
    "stack node add --replace h2 root@h4": "tests/e2e/hosts/test_node_replace.py does",
    **dict.fromkeys(
        ("stack node reboot --all --update", "stack node reboot --all --update --dry-run"),
        "tests/e2e/hosts/test_node_reboot.py does, on hosts with systemd and sshd",
    ),
    "stack migrate root@h1 shop": "tests/e2e/migrate/test_migrate.py does, on hosts with systemd and sshd",
    **dict.fromkeys(
        (
            "stack migrate root@h1 --all --to-compose --dry-run",
            "stack migrate root@h1 --all --to-compose",
        ),
        "tests/e2e/migrate/test_to_compose.py does, with the name of its only stack",
    ),
    "stack migrate root@h1 shop --dry-run": "tests/e2e/migrate/test_migrate.py does",
    **dict.fromkeys(
        (
            "stack migrate root@h1 --all",
            "stack migrate root@h1 --all --undo",
            "stack migrate root@h1 --all --write-overrides",
        ),
        "tests/e2e/migrate/test_migrate.py does, with the names of projects in place of --all",
    ),
    "stack migrate root@h1 --all --finish": "tests/e2e/migrate/test_whole_server.py does",
    "stack node add --managers 2 root@h2 root@h3": "tests/e2e/migrate/test_to_compose.py does, with 1",
    **dict.fromkeys(
        (
            "stack token create ci --stack shop --remote -c docker-compose.yml",
            "stack deploy --build --store-images --atomic --timeout 10m shop",
        ),
        "tests/e2e/manual/test_documents.py does, with a host as the pipeline's runner",
    ),
    "stack dashboard": "tests/e2e/managers/test_dashboard.py does, with a browser",
    "stack token create wallboard --read-only --expires 90d": _PAGE,
    **dict.fromkeys(
        (
            "stack cluster upgrade --dry-run",
            "stack cluster upgrade",
            "stack cluster upgrade --package stackyard-OLDER-linux-x86_64.tar.gz",
        ),
        "tests/e2e/upgrade/test_cluster_upgrade.py does, on hosts with systemd and sshd",
    ),
    **dict.fromkeys(
        ("stack cluster renew",),
        "tests/e2e/hosts/test_expired_certificates.py does, on hosts with systemd and sshd",
    ),
    **dict.fromkeys(
        (
            "stack backup offsite set s3:https://s3.example.com/BUCKET/shop --keep daily=7,weekly=4",
            "stack backup offsite ls",
            "stack -H ssh://root@ADDRESS backup cluster restore --from s3:https://s3.example.com/BUCKET/shop --all-lost --advertise-addr ADDRESS",
            "stack -H ssh://root@ADDRESS backup cluster restore --from s3:https://s3.example.com/BUCKET/shop --rehearse",
            "stack backup offsite set s3:https://s3.example.com/BUCKET/shop",
            "stack backup offsite run",
        ),
        "tests/e2e/backups/test_offsite_backups.py does, with a bucket in the lab",
    ),
    **dict.fromkeys(
        (
            "stack backup run shop_data",
            "stack backup verify shop_data",
            "stack rollback shop --with-data --dry-run",
            "stack rollback shop --with-data",
            "stack backup restore --undo shop_data",
        ),
        "tests/e2e/backups/test_stack_backups.py does, with the stack's block",
    ),
    "stack backup ls shop_data": "tests/e2e/backups/test_backups.py does",
    **dict.fromkeys(
        (
            "stack backup restore --stack shop --id ID",
            "stack backup ls shop_uploads",
            "stack backup restore shop_uploads --id ID --to-volume rescue",
            "stack volume save rescue -o rescue.tar",
            "tar -xf rescue.tar ./logo.png",
            "stack cp logo.png shop_web:/app/uploads/",
            "stack volume rm rescue",
        ),
        "tests/e2e/backups/test_mistakes.py does",
    ),
    "stack cluster doctor --if-lost h2": "tests/e2e/managers/test_dashboard.py does",
    "stack proxy up --behind ADDRESS": "tests/e2e/hosts/test_node_reboot.py does",
    "stack status shop": "tests/e2e/backups/test_recovery.py does, after the loss of a host",
    "stack backup restore shop_data": "tests/e2e/backups/test_recovery.py does, after the loss of a host",
    "stack cluster doctor --strict": "fails on the tests' cluster, which has one manager",
    **dict.fromkeys(
        (
            "stack alert add https://hooks.example.com/WEBHOOK",
            "stack alert add --heartbeat https://hooks.example.com/HEARTBEAT",
            "stack alert ls",
        ),
        "needs a receiver; the tests of alerts start their own",
    ),
    "systemctl stop stackd": _SYSTEMD,
    "systemctl start stackd": _SYSTEMD,
    **dict.fromkeys(
        (
            "stack exec shop_web.2 sh",
            "stack cp shop_web.2:/var/log/app.log .",
        ),
        "tests/e2e/clients/test_remote_containers.py does, with its own task",
    ),
    "stack attach shop_web.2": "tests/e2e/compose/test_every_option.py does, in a terminal",
    "cp -a /var/lib/stackyard/former/DATE/. /var/lib/stackyard/": "test_membership lays it back",
}
"""Commands that no test types, and why."""


class Typed(NamedTuple):
    """A command that a test types: where it stands, and on which host it is typed."""

    document: str
    host: int
    command: str


def commands(document: str) -> list[str]:
    """The commands of a document, without comments, sudo and the directory of a program."""
    lines = (line for block in blocks(document, "sh") for line in block.splitlines())
    return [_plain(line) for line in lines if _plain(line)]


def blocks(document: str, language: str) -> list[str]:
    """The blocks of a document in a language, in order.

    One with a name in a comment above it is left out: a test of its own takes it as a whole.
    """
    found = _BLOCK.findall((ROOT / document).read_text())
    return [block for name, its_language, block in found if its_language == language and not name]


def named_block(document: str, name: str) -> str:
    """The block of a document that has a name in a comment above it."""
    found = _BLOCK.findall((ROOT / document).read_text())
    [block] = (block for its_name, _, block in found if its_name == name)
    return block


def _plain(line: str) -> str:
    line = re.sub(r"(^|\s{2,})#.*", "", line).strip()
    line = re.sub(r"^sudo (-b )?", "", line)
    return re.sub(r"^(\.venv/bin|scripts)/(?=stack)", "", line)


def replaced(text: str, words: Mapping[str, str]) -> str:
    """Return a text with other words for some, one after the other."""
    for word, other in words.items():
        text = text.replace(word, other)
    return text
