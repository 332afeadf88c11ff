"""An image with a later major version of PostgreSQL than the other images of the tests have."""

import json
import tarfile
from pathlib import Path
from urllib.parse import urlencode

from tools.lab.lab import Lab
from tools.lab.programs import tool

OLD_POSTGRES = "stackyard/recipe-postgres:1"
NEW_POSTGRES = "stackyard/recipe-postgres:17"
_LEFT_OUT = ("bitcode", "doc", "gconv", "locale", "man")


def add_newer_postgres(lab: Lab, host: int, scratch: Path) -> None:
    """Give a host that has `OLD_POSTGRES` the image `NEW_POSTGRES`, which starts in the same way."""

    def wanted(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        return None if Path(entry.name).name in _LEFT_OUT else entry

    archive = scratch / "postgres-17.tar"
    with tarfile.open(archive, "w") as tar:
        tar.add(tool("postgres-17") / "usr", "usr", filter=wanted)
    created = lab.engine(host, "POST", "/containers/create", {"Image": OLD_POSTGRES})
    container = f"/containers/{created['Id']}"
    with archive.open("rb") as content:
        lab.engine(host, "PUT", f"{container}/archive?path=/", content)
    [path] = (
        one
        for one in lab.engine(host, "GET", f"{container}/json")["Config"]["Env"]
        if one.startswith("PATH=")
    )
    first = json.dumps(f"/usr/lib/postgresql/17/bin:{path.removeprefix('PATH=')}")
    name, _, tag = NEW_POSTGRES.partition(":")
    query = {"container": created["Id"], "repo": name, "tag": tag, "changes": f"ENV PATH={first}"}
    lab.engine(host, "POST", f"/commit?{urlencode(query)}", {})
    lab.engine(host, "DELETE", f"{container}?v=1")
    archive.unlink()
