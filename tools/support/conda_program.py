"""Takes one program out of a package of conda-forge, for `scripts/fetch-test-tools`.

That script runs without the project's libraries, so it calls this module in `.venv`.
"""

import io
import sys
import tarfile
import tempfile
import zipfile
from pathlib import Path

from stack.hosts.building.conda_downloads import CHANNELS, download
from stack.hosts.building.errors import BuildError


def fetch_program(package: str, digest: str, program: Path) -> None:
    """Write `program` from the file of the same name in the package's `bin`.

    Raises:
        BuildError: the package cannot be downloaded, or has another checksum than `digest`.
    """
    with tempfile.TemporaryDirectory() as cache:
        content = download(f"{CHANNELS}/conda-forge/{package}.conda", digest, Path(cache))
    with zipfile.ZipFile(io.BytesIO(content)) as outer:
        files = outer.read(f"pkg-{Path(package).name}.tar.zst")
    with tarfile.open(fileobj=io.BytesIO(files)) as inner:
        member = inner.extractfile(f"bin/{program.name}")
        assert member is not None
        program.write_bytes(member.read())
    program.chmod(0o755)


if __name__ == "__main__":
    try:
        fetch_program(sys.argv[1], sys.argv[2], Path(sys.argv[3]))
    except BuildError as error:
        sys.exit(str(error))
