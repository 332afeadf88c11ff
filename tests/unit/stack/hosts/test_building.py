"""The parts of the package for hosts: downloads from a mirror on loopback, and the client's code."""

import base64
import io
import tarfile
import threading
import zipfile
from collections.abc import Iterator
from compression import zstd
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from stack.hosts.building.conda_downloads import CHANNELS, download
from stack.hosts.building.errors import BuildError
from stack.hosts.building.file_tree import File, sha256
from stack.hosts.building.interpreter import _conda_files
from stack.hosts.building.libraries import library_files, requirements_for
from stack.hosts.building.own_code import code_of_wheel, installed_code
from stack.hosts.building.uv_index import index_of_files

PATH = "/conda-forge/linux-64/python-3-0.conda"
CONTENT = b"an interpreter"
INFO = "stackyard-1.0.dist-info"
OWN = {
    "stack/version.py": "VERSION = '1.0'",
    "cluster/store/formats.py": "NEWEST_FORMAT: Final = 7\n",
    f"{INFO}/METADATA": "Metadata-Version: 2.4\nName: stackyard\nVersion: 1.0\n",
    f"{INFO}/extra_metadata/requirements.lock": "a==1",
}


class Mirror(ThreadingHTTPServer):
    """Serves `files`, and breaks off each answer while `is_cut` is set."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Answer)
        self.address = f"127.0.0.1:{self.server_port}"
        self.files = {PATH: CONTENT}
        self.logins: list[str | None] = []
        self.is_cut = False


class Answer(BaseHTTPRequestHandler):
    server: Mirror

    def do_GET(self) -> None:
        self.server.logins.append(self.headers["Authorization"])
        if self.path not in self.server.files:
            self.send_error(404)
            return
        content = self.server.files[self.path]
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content[:3] if self.server.is_cut else content)


@pytest.fixture
def mirror(monkeypatch: pytest.MonkeyPatch) -> Iterator[Mirror]:
    with Mirror() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setenv("CONDA_CHANNEL_ALIAS", f"http://{server.address}/")
        monkeypatch.setenv("no_proxy", "*")
        yield server
        server.shutdown()


def fetch(cache: Path) -> bytes:
    return download(CHANNELS + PATH, sha256(CONTENT), cache)


def zipped(files: dict[str, str | bytes]) -> bytes:
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for name, text in files.items():
            archive.writestr(name, text)
    return packed.getvalue()


def test_a_download_is_kept_and_fetched_again_if_damaged(mirror: Mirror, tmp_path: Path) -> None:
    assert fetch(tmp_path) == fetch(tmp_path) == CONTENT
    assert len(mirror.logins) == 1
    (file,) = tmp_path.iterdir()
    file.write_bytes(b"an inter")
    assert fetch(tmp_path) == file.read_bytes() == CONTENT


def test_a_cut_or_wrong_download_is_refused_and_not_kept(mirror: Mirror, tmp_path: Path) -> None:
    mirror.is_cut = True
    with pytest.raises(BuildError, match=f"cannot download http://{mirror.address}{PATH}"):
        fetch(tmp_path)
    mirror.is_cut = False
    mirror.files[PATH] = b"please log in to the hotel's network"
    with pytest.raises(BuildError, match=f"not {sha256(CONTENT)}"):
        fetch(tmp_path)
    assert not list(tmp_path.iterdir())


@pytest.mark.usefixtures("mirror")
def test_builds_share_a_cache_and_do_without_one(tmp_path: Path) -> None:
    with ThreadPoolExecutor() as pool:
        assert set(pool.map(fetch, [tmp_path] * 4)) == {CONTENT}
    (file,) = tmp_path.iterdir()
    assert fetch(file / "no directory") == CONTENT


def test_the_login_of_a_mirror_is_sent_and_never_shown(
    mirror: Mirror, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mirror.files.clear()
    for address, reason in (
        (f"http://me:open%20sesame@{mirror.address}", "404"),
        (f"me:sesame@{mirror.address}", "CONDA_CHANNEL_ALIAS: expected an address"),
        ("http://me:sesame/@127.0.0.1", "CONDA_CHANNEL_ALIAS: expected an address"),
    ):
        monkeypatch.setenv("CONDA_CHANNEL_ALIAS", address)
        with pytest.raises(BuildError, match=reason) as raised:
            fetch(tmp_path)
        assert "sesame" not in str(raised.value)
    assert mirror.logins == [f"Basic {base64.b64encode(b'me:open sesame').decode()}"]


def test_a_package_of_conda_is_unpacked_with_its_programs_and_links(tmp_path: Path) -> None:
    (tmp_path / "python3.15").write_bytes(CONTENT)
    (tmp_path / "python3.15").chmod(0o755)
    (tmp_path / "python").symlink_to("python3.15")
    plain = io.BytesIO()
    with tarfile.open(fileobj=plain, mode="w") as archive:
        archive.add(tmp_path, "bin")
    package = zipped({"metadata.json": "{}", "pkg.tar.zst": zstd.compress(plain.getvalue())})
    assert _conda_files(package) == {
        "bin/python": File(target="python3.15"),
        "bin/python3.15": File(CONTENT, is_program=True),
    }


@pytest.mark.slow
def test_pip_fetches_the_wheel_for_the_hosts_from_the_index_of_uv_and_checks_it(
    mirror: Mirror, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    metadata = {
        "a-1.dist-info/METADATA": "Metadata-Version: 2.1\nName: a\nVersion: 1\n",
        "a-1.dist-info/WHEEL": "Wheel-Version: 1.0\n",
    }
    wheels = {
        f"/a-1-cp315-cp315-manylinux_2_28_{machine}.whl": zipped({**metadata, "a.py": machine})
        for machine in ("x86_64", "aarch64")
    }
    index = "".join(f'<a href="{name}">a</a>' for name in wheels)
    mirror.files = {**wheels, "/simple/a/": index.encode()}
    for name in ("PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL", "PIP_FIND_LINKS"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("PIP_CONFIG_FILE", "/dev/null")
    monkeypatch.setenv("UV_DEFAULT_INDEX", f"ours=http://{mirror.address}/simple")
    lock = "a==1 " + " ".join(f"--hash=sha256:{sha256(wheel)}" for wheel in wheels.values())

    def module(machine: str, text: str) -> bytes:
        files = library_files(machine, text, tmp_path)
        return files["python/lib/python3.15/site-packages/a.py"].content

    assert module("aarch64", lock) == b"aarch64"
    with pytest.raises(BuildError, match=r"Expected sha256.*PIP_INDEX_URL"):
        module("x86_64", f"a==1 --hash=sha256:{sha256(b'')}")
    mirror.files.clear()
    assert module("aarch64", lock) == b"aarch64"
    with pytest.raises(BuildError, match="a==1"):  # the cached wheel is not for this machine
        module("x86_64", lock)


@pytest.fixture
def uv_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """Empty files `uv.toml` of the user and of the system, and no other settings of uv."""
    for name in ("UV_CONFIG_FILE", "UV_NO_CONFIG", "UV_DEFAULT_INDEX", "UV_INDEX_URL"):
        monkeypatch.delenv(name, raising=False)
    files = []
    for name in ("XDG_CONFIG_HOME", "XDG_CONFIG_DIRS"):
        monkeypatch.setenv(name, str(tmp_path / name))
        files.append(tmp_path / name / "uv/uv.toml")
        files[-1].parent.mkdir(parents=True)
        files[-1].touch()
    return files


@pytest.mark.parametrize(
    ("of_user", "of_system", "index"),
    [
        ("", "", ""),
        ("index = [{url = 'extra'}]", "index-url = 'system'", "system"),
        ("index-url = 'user'", "index-url = 'system'", "user"),
        ("index-url = 'user'", "index = [{url = 'system', default = true}]", "system"),
        ("index = [{url = 'a', default = true}]", "index = [{url = 'b', default = true}]", "a"),
    ],
)
def test_the_files_of_uv_name_the_index_that_uv_takes(
    uv_files: list[Path], monkeypatch: pytest.MonkeyPatch, of_user: str, of_system: str, index: str
) -> None:
    uv_files[0].write_text(of_user)
    uv_files[1].write_text(of_system)
    assert index_of_files() == index
    monkeypatch.setenv("UV_NO_CONFIG", "1")
    assert index_of_files() == ""


@pytest.mark.parametrize("text", ["[[index", "index = 'a'", "index = [{default = true}]"])
def test_an_invalid_file_of_uv_is_named(uv_files: list[Path], text: str) -> None:
    uv_files[0].write_text(text)
    with pytest.raises(BuildError, match=r"XDG_CONFIG_HOME/uv/uv\.toml: "):
        index_of_files()


@pytest.mark.slow
@pytest.mark.parametrize(("of_pip", "asked"), [("", "uv"), ("index-url = {}/pip", "pip")])
def test_pip_asks_the_index_in_the_file_of_uv_unless_it_has_its_own(
    mirror: Mirror, uv_files: list[Path], monkeypatch: pytest.MonkeyPatch, of_pip: str, asked: str
) -> None:
    wheel = zipped(
        {
            "a-1.dist-info/METADATA": "Metadata-Version: 2.1\nName: a\nVersion: 1\n",
            "a-1.dist-info/WHEEL": "Wheel-Version: 1.0\n",
        }
    )
    name = "/a-1-py3-none-any.whl"
    mirror.files = {name: wheel, f"/{asked}/a/": f'<a href="{name}">a</a>'.encode()}
    url = f"http://{mirror.address}"
    uv_files[0].write_text(f"[[index]]\nurl = '{url}/uv'\ndefault = true\n")
    settings = uv_files[0].with_name("pip.conf")
    settings.write_text(f"[global]\n{of_pip.format(url)}\n")
    for variable in ("PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL", "PIP_FIND_LINKS"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("PIP_CONFIG_FILE", str(settings) if of_pip else "/dev/null")
    assert library_files("x86_64", f"a==1 --hash=sha256:{sha256(wheel)}", settings.parent)


def test_the_libraries_of_a_package_do_not_depend_on_the_machine_that_builds_it() -> None:
    lock = "".join(
        f"{entry} \\\n    --hash=sha256:1 \\\n    --hash=sha256:2\n"
        for entry in (
            "a==1",
            "b==1 ; python_version == '3.15' and platform_machine == 'aarch64'",
            "c==1 ; python_full_version < '3.15'",
            "pip==1",
        )
    )
    assert requirements_for("aarch64", lock) == [("a==1", ["1", "2"]), ("b==1", ["1", "2"])]


def test_the_installed_code_is_that_of_its_wheel_without_what_the_installer_adds(
    tmp_path: Path,
) -> None:
    added = {
        f"{INFO}/direct_url.json": "https://me:sesame@git.example.com",
        "stack/__pycache__/version.cpython-314.pyc": "",
        "stack/cli/__pycache__/main.cpython-314.pyc": "",
    }
    record = "".join(f"{name},,\n" for name in (*OWN, *added, "../../../bin/stack"))
    installed = {**OWN, **added, "cluster/of_another_project.py": "", f"{INFO}/RECORD": record}
    zipfile.ZipFile(io.BytesIO(zipped(installed))).extractall(tmp_path)
    (tmp_path / "own.whl").write_bytes(zipped({**OWN, f"{INFO}/WHEEL": ""}))

    code = installed_code(tmp_path)
    assert code == code_of_wheel(tmp_path / "own.whl")
    assert set(code.files) == set(OWN)
    assert (code.version, code.stored_format, code.lock) == ("1.0", 7, "a==1")

    (tmp_path / "stack/version.py").write_text("VERSION = '1.0'  # of another commit")
    assert installed_code(tmp_path).digest != code.digest
    (tmp_path / "stack/version.py").unlink()
    with pytest.raises(BuildError, match=r"version\.py: No such file.*install the client again"):
        installed_code(tmp_path)
