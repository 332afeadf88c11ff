"""Types the commands of docs/reference/high-availability.md, and checks what they do to the example's data."""

import json
import re
import time
from collections.abc import Iterator

from tools.availability.faults import OUTAGE_LIMIT_S, Figure, pause_s
from tools.availability.servers import RECOVERY_LIMIT_S, SPARE_HOST, Site
from tools.availability.traffic import Traffic
from tools.lab.cluster import wait_for
from tools.lab.host import ROOT, LabError

PAGE = ROOT / "docs/reference/high-availability.md"
DEAD_HOST = 2
REPLICATED_SERVICES = 3
_COUNT_PAUSE_S = 2
_BACKUP_IDS = {"DUMP_ID": "site_db-backup", "UPLOADS_ID": "site_uploads-backup"}


def commands_under(heading: str) -> list[str]:
    """Return the blocks of commands in a section of the page."""
    section = PAGE.read_text().split(f"\n### {heading}\n")[1].split("\n##")[0]
    return re.findall(r"```sh\n(.*?)\n```", section, re.DOTALL)


def restore_and_import(site: Site, traffic: Traffic) -> None:
    """Delete all pictures twice, and bring them back from a backup and from the laptop."""
    site.type(*commands_under("Back it up"))
    (restore,) = commands_under("Go back to a backup")
    for placeholder, volume in _BACKUP_IDS.items():
        site.type(f"stack backup ls --format json {volume} >backups.json")
        newest = json.loads((site.directory / "backups.json").read_text())[0]
        restore = restore.replace(placeholder, f"{newest['ID']} --yes")
    _delete_pictures(site)
    site.type("stack service run site_db-backup; stack service run site_uploads-backup")
    site.type(restore)
    print(f"the restore has brought back all {traffic.check()} pictures")
    site.type("stack run -T db-backup pg_dump -Fc >app.dump")
    site.type("stack run -T uploads-backup tar -c -C /backup . >uploads.tar")
    _delete_pictures(site)
    site.type(*commands_under("Bring existing data"))
    print(f"the import has brought all {traffic.check()} pictures")


def replace_server(site: Site, traffic: Traffic) -> Iterator[Figure]:
    """Replace a dead server, and let the site then depend on the new members."""
    replace, copy_again = commands_under("Replace a dead member")
    pictures = len(traffic.pictures())
    blocks = {block for host in site.living_hosts() for block in _blocks_on(site, host)}
    site.lab.crash(DEAD_HOST)
    site.rent([SPARE_HOST])
    traffic.wait_until_steady(time.monotonic())
    began_s = time.monotonic()
    site.type("stack up -d address")
    said = site.type(f"{replace} --yes --package {site.package}", code=1)
    printed = re.findall(r"`(stack volume use [^`]+)`", said)
    if len(printed) != REPLICATED_SERVICES:
        raise LabError(f"the replacement has printed these commands: {printed}")
    site.type("\n".join(printed))
    yield Figure("a dead server is replaced", pause_s(site, traffic, began_s), OUTAGE_LIMIT_S)
    new_member = site.run_in(SPARE_HOST, "postgres", "hostname").strip()
    site.type(copy_again.replace("postgres-2", new_member))
    site.type("stack exec -T garage /garage stats")
    _wait_for_copies(site, blocks, pictures)
    site.wait_until_whole()


def _wait_for_copies(site: Site, blocks: set[str], wanted: int) -> None:
    """Wait until the new server has so many of the blocks, for as long as more of them arrive.

    Garage copies them in the background, and rests the more the busier the machine is.
    """
    began_s = time.monotonic()
    arrived = 0

    def have_more_arrived() -> bool:
        nonlocal arrived
        before = arrived
        arrived = len(blocks & _blocks_on(site, SPARE_HOST))
        return arrived > before

    while arrived < wanted:
        what = f"more than {arrived} of the {wanted} earlier pictures on the new server"
        wait_for(what, have_more_arrived, limit_s=RECOVERY_LIMIT_S, pause_s=_COUNT_PAUSE_S)
        time.sleep(_COUNT_PAUSE_S)
    print(f"the new server had {wanted} pictures after {time.monotonic() - began_s:.0f} s")


def _blocks_on(site: Site, host: int) -> set[str]:
    """Return the files of a member of Garage; each picture is one."""
    script = "cd /var/lib/docker/volumes/site_garage-*/_data/blocks; find . -type f"
    return set(site.hosts.run(host, script, check=False).split())


def _delete_pictures(site: Site) -> None:
    site.type("stack run -T db-backup psql -c 'delete from pictures'")
    site.type("stack run -T uploads-backup rclone delete garage:uploads")
