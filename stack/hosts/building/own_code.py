"""Reads Stackyard's own part of a package: the files of its wheel, packed or installed."""

import csv
import importlib.metadata
import importlib.util
import re
import sys
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

from stack.hosts.building.errors import BuildError
from stack.hosts.building.file_tree import File, Tree, checksums, sha256, unzipped
from stack.hosts.building.tool_calls import run

ROOT: Final = Path(__file__).resolve().parents[3]
"""The directory that holds the running `stack` and `cluster`: a clone, or site-packages."""

_FORMATS: Final = "cluster/store/formats.py"
_TAKEN: Final = re.compile(
    r"(stack|cluster)/(?!(.*/)?__pycache__/).+"
    r"|stackyard-[^/]+\.dist-info/(METADATA|entry_points\.txt|(licenses|extra_metadata)/.+)"
)
"""What an installer adds is left out: it differs between them, and its URL may hold a login."""

_DIGEST_LENGTH: Final = 16
"""Every node reports the checksum, and so much of it tells any two commits apart."""

_REINSTALL: Final = "install the client again"


class OwnCode(NamedTuple):
    """The files of a wheel of Stackyard, by their paths in site-packages."""

    files: Tree

    @property
    def version(self) -> str:
        """The version that these files report."""
        return str(re.findall(r"(?m)^Version: (\S+)", self.metadata("METADATA"))[0])

    @property
    def digest(self) -> str:
        """A checksum that tells two commits of one version apart, unless only documents differ."""
        code = {name: file for name, file in self.files.items() if not name.endswith("/METADATA")}
        return sha256(checksums(code))[:_DIGEST_LENGTH]

    @property
    def stored_format(self) -> int:
        """The newest format of the stored state that it reads."""
        source = self.files[_FORMATS].content.decode()  # which the client must not import
        return int(re.findall(r"(?m)^NEWEST_FORMAT\b.*= (\d+)$", source)[0])

    @property
    def lock(self) -> str:
        """The text of requirements.lock."""
        return self.metadata("extra_metadata/requirements.lock")

    def metadata(self, name: str) -> str:
        """Return the text of a file in the .dist-info directory.

        Raises:
            BuildError: there is no such file.
        """
        for path, file in self.files.items():
            if path.endswith(f".dist-info/{name}"):
                return file.content.decode()
        raise BuildError(f"the installation of Stackyard lacks its {name}: {_REINSTALL}")


def running_code() -> OwnCode:
    """Return the code that this client runs, with any changes that were made to its files.

    Raises:
        BuildError: the installation is incomplete, or the wheel of a clone cannot be built.
    """
    if (ROOT / "pyproject.toml").exists() and (ROOT / "requirements.lock").exists():
        return _code_of_clone(ROOT)
    return installed_code(ROOT)


def code_of_wheel(wheel: Path) -> OwnCode:
    """Return the code in a wheel."""
    files = unzipped(wheel.read_bytes())
    return OwnCode({name: file for name, file in files.items() if _TAKEN.fullmatch(name)})


def installed_code(site_packages: Path) -> OwnCode:
    """Return the code that an installer has unpacked into a directory.

    Raises:
        BuildError: a file is missing.
    """
    found = importlib.metadata.distributions(name="stackyard", path=[str(site_packages)])
    record = next((one.read_text("RECORD") for one in found), None)
    if not record:
        raise BuildError(f"{site_packages} has no list of Stackyard's files: {_REINSTALL}")
    names = [row[0] for row in csv.reader(record.splitlines()) if row and _TAKEN.fullmatch(row[0])]
    try:
        return OwnCode({name: File((site_packages / name).read_bytes()) for name in names})
    except OSError as error:
        raise BuildError(f"{error.filename}: {error.strerror}: {_REINSTALL}") from None


def _code_of_clone(clone: Path) -> OwnCode:
    with tempfile.TemporaryDirectory() as scratch:
        if importlib.util.find_spec("hatchling"):
            builder = ["hatchling", "build", "--target=wheel", f"--directory={scratch}"]
        else:  # after `pip install -e`; pip downloads hatchling then
            builder = ["pip", "wheel", "--no-deps", f"--wheel-dir={scratch}", "."]
        run(sys.executable, "-Pm", *builder, cwd=clone)
        (wheel,) = Path(scratch).glob("*.whl")
        return code_of_wheel(wheel)
