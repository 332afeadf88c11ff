"""A module that is put off is loaded by its first use, and works like any other."""

import importlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import pytest

from cluster.daemon.deferred_modules import deferred

SHAPES = """
class Shape:
    corners = 4

def make(kind=Shape):
    return kind()
"""

USER = """
from typing import Optional
import drawing.shapes
from drawing.shapes import Shape, make

def draw(one: Shape | None, other: Optional[Shape], third: int | Shape[int]): ...
"""


@pytest.fixture
def library(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    (tmp_path / "drawing").mkdir()
    (tmp_path / "drawing/shapes.py").write_text(SHAPES)
    (tmp_path / "drawing/user.py").write_text(USER)
    monkeypatch.syspath_prepend(tmp_path)
    yield tmp_path / "drawing"
    for name in [name for name in sys.modules if name.startswith("drawing")]:
        del sys.modules[name]


def load_user() -> ModuleType:
    with deferred(["drawing.shapes", "drawing.absent"]):
        return importlib.import_module("drawing.user")


def test_imports_annotations_and_instance_checks_do_not_run_the_module(library: Path) -> None:
    (library / "shapes.py").write_text("raise SystemExit")
    user = load_user()
    assert not isinstance(1, user.Shape)
    assert "drawing.shapes" not in sys.modules


@pytest.mark.usefixtures("library")
@pytest.mark.parametrize(
    "use",
    ["make()", "make(kind=Shape)", "Shape()", "drawing.shapes.make()"],
)
def test_the_first_use_loads_the_module_that_later_imports_find(use: str) -> None:
    user = load_user()
    made = eval(use, vars(user))
    assert type(made) is importlib.import_module("drawing.shapes").Shape
    assert isinstance(made, user.Shape)
    assert user.Shape.corners == 4


def test_a_library_may_use_the_module_while_it_is_imported(library: Path) -> None:
    (library / "user.py").write_text(f"{USER}\nclass Square(Shape): ...\nmade = make()")
    user = load_user()
    assert user.Square.__bases__ == (type(user.made),) == (sys.modules["drawing.shapes"].Shape,)


def test_a_missing_module_is_missing_at_once(library: Path) -> None:
    (library / "user.py").write_text("import drawing.absent")
    with pytest.raises(ModuleNotFoundError, match=r"drawing\.absent"):
        load_user()


def test_the_libraries_work_with_the_modules_that_the_daemons_put_off() -> None:
    script = """
from cluster.daemon.quick_imports import quick_imports
with quick_imports():
    import aiohttp.web, aiohttp.web_protocol, docker, yarl
print(aiohttp.helpers.parse_content_type("text/plain; charset=ascii")[1]["charset"])
print(aiohttp.web_protocol.html_escape("<"), yarl.URL("http://\\xe4.example").raw_host)
print(aiohttp.MultipartWriter().content_type[:9], docker.DockerClient(version="1.41").api.base_url)
"""
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=False
    )
    expected = ["ascii", "&lt;", "xn--4ca.example", "multipart", "http+docker://localhost"]
    assert done.stdout.split() == expected, done.stderr
