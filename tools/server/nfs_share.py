"""The step that deploys the manual's example of an NFS volume, served by a second real server."""

import secrets
from typing import Final

import yaml

from tools.lab.host import ROOT
from tools.lab.real_server import PATIENCE_S, RealServer
from tools.lab.server_disk import Extras
from tools.server.site import DEPLOY, SERVER, Site, expect

SUBNET: Final = "192.168.0.0/24"
"""In this subnet, the host `_SHARE` has the address that the example names."""
_SHARE: Final = 20
_EXPORT: Final = "/exports/uploads"
_NFS_SERVER: Final = Extras(
    packages=["nfs-kernel-server"],
    script=f"""
        mkdir -p -m 777 {_EXPORT}
        echo '{_EXPORT} {SUBNET}(rw,no_subtree_check)' >/etc/exports""",
)
_IDLE: Final = """CMD ["sh", "-c", "trap exit TERM; sleep 1000000 & wait"]"""


def nfs(site: Site) -> None:
    """Check that each of the two hosts sees at once what the other has written."""
    share = RealServer(site.hosts, _SHARE)
    share.create(_NFS_SERVER)
    share.boot()
    (site.directory / "nfs.yaml").write_text(_example())
    image = yaml.safe_load(_example())["services"]["web"]["image"]
    site.server.run(f"docker import --change '{_IDLE}' /root/image.tar {image}")
    site.type("stack node update --availability pause h1")  # this machine's kernel may have no NFS
    site.type(f"{DEPLOY} -c nfs.yaml files")
    name = secrets.token_hex()
    script = (
        f"echo question >/uploads/{name}; [ ! -e /uploads/{name}.reply ]; grep nfs4 /proc/mounts"
    )
    print(site.in_container(SERVER, "files_web", script), end="")
    found = share.run(f"cd {_EXPORT}; cat {name}; echo answer >{name}.reply")
    expect("the container's file on the share", found, "question\n")
    found = site.in_container(SERVER, "files_web", f"cat /uploads/{name}.reply")
    expect("the file that the container had missed", found, "answer\n")
    site.type(f"stack rm --yes --timeout {PATIENCE_S} files")
    site.type("stack volume rm --yes files_uploads")
    expect("the share without its volume", share.run(f"cat {_EXPORT}/{name}"), "question\n")
    site.type("stack node update --availability active h1")
    site.lab.poweroff(_SHARE)


def _example() -> str:
    page = (ROOT / "docs/reference/high-availability.md").read_text()
    section = page.split("## A rented NFS share\n")[1]
    return section.split("```yaml\n")[1].split("```")[0]
