"""The steps that deploy `shop.yaml`, and check its containers and its volume."""

import secrets
import shutil
from pathlib import Path
from typing import Final

from tools.server.site import DEPLOY, PEER, SERVER, Site, eventually, expect
from tools.support.small_image import SMALL, busybox_archive

PAGE: Final = "open\n"
_PASSWORD: Final = "of the shop"
_CLIENT_PAGE: Final = '#!/bin/sh\nprintf "Content-Type: text/plain\\r\\n\\r\\n$REMOTE_ADDR"\n'
_MEMORY_LIMIT_BYTES: Final = 64 * 1024**2


def deploy(site: Site) -> None:
    """Deploy the project, with its volume on the server."""
    site.server.write("/root/image.tar", busybox_archive())
    site.server.run(f"docker import /root/image.tar {SMALL}")
    site.hosts.path_in(PEER, "/root/image.tar").write_bytes(busybox_archive())
    site.hosts.run(PEER, f"docker import /root/image.tar {SMALL}")
    shutil.copy(Path(__file__).with_name("shop.yaml"), site.directory / "compose.yaml")
    program = site.directory / "site/cgi-bin/client"
    program.parent.mkdir(parents=True, exist_ok=True)
    program.write_text(_CLIENT_PAGE)
    program.chmod(0o755)
    (site.directory / "site/index.html").write_text(PAGE)
    (site.directory / "password").write_text(_PASSWORD)
    site.type("stack node update --label-add db=allowed h2")
    site.type(DEPLOY)
    site.type("stack node update --label-add db=allowed h1")


def containers(site: Site) -> None:
    """Check secrets, project files, AppArmor's profile, a memory limit, logs and `stack top`."""
    files = "/proc/1/attr/current /site/index.html /run/secrets/password"
    found = site.on_laptop(f"stack exec -T shop_web-h2 cat {files}")
    expect(files, found, f"docker-default (enforce)\n{PAGE}{_PASSWORD}")
    limit = site.in_container(SERVER, "shop_mailer", "cat /sys/fs/cgroup/memory.max")
    expect("the memory limit", int(limit), _MEMORY_LIMIT_BYTES)
    wait_for_log(site, start_line(site))

    def has_usage() -> bool:
        rows = site.query("stack top --once --format json shop")
        used_bytes = {row["Name"]: row["MemoryBytes"] for row in rows}
        return 0 < (used_bytes.get("shop_mailer.1") or 0) < _MEMORY_LIMIT_BYTES

    eventually("the usage of the mailer", has_usage)


def backup(site: Site) -> None:
    """Back up and restore the volume, in whose sticky directory a user's file keeps changing."""
    modes = site.in_container(SERVER, "shop_db", "stat -c %a:%u /tmp /tmp/journal")
    expect("modes and owners", modes.split(), ["1777:0", "644:999"])
    word = store_word(site, SERVER)
    site.type("stack backup run shop_data")
    newest = site.query("stack backup ls --format json shop_data")[0]
    store_word(site, SERVER)
    site.type(f"stack backup restore --yes --id {newest['ID']} shop_data")
    wait_for_word(site, SERVER, word)


def move(site: Site) -> None:
    """Move the volume away from the server, and back."""
    for source, target in ((SERVER, PEER), (PEER, SERVER)):
        word = store_word(site, source)
        site.type(f"stack volume move --yes shop_data h{target}")
        wait_for_word(site, target, word)


def apparmor(site: Site) -> None:
    """Check that AppArmor has denied nothing, in any boot."""
    search = "journalctl -q -o cat _TRANSPORT=kernel _TRANSPORT=audit | grep apparmor="
    denials = [line for line in site.server.run(search).splitlines() if "DENIED" in line]
    expect("denials of AppArmor", denials, [])


def store_word(site: Site, host: int) -> str:
    """Write a new word into the volume, sync only its file, and return the word."""
    word = secrets.token_hex()
    site.in_container(host, "shop_db", f"printf {word} | dd of=/tmp/word conv=fsync")
    return word


def wait_for_word(site: Site, host: int, word: str) -> None:
    """Wait until the database runs on a host; it must have the word of `store_word`."""
    eventually(f"the database on h{host}", lambda: site.in_container(host, "shop_db", "echo up"))
    expect("the stored word", site.in_container(host, "shop_db", "cat /tmp/word"), word)


def start_line(site: Site) -> str:
    """Return what the mailer logs when it starts during the server's present boot."""
    return f"started in boot {site.server.run('cat /proc/sys/kernel/random/boot_id').strip()}"


def wait_for_log(site: Site, line: str) -> None:
    """Wait until `stack logs` shows a line of the mailer."""
    eventually(f"'{line}' in the log", lambda: line in site.on_laptop("stack logs shop_mailer"))
