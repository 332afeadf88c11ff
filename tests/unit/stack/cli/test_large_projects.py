"""The time of `stack config` and `stack check` grows evenly with a project."""

import cProfile
import gc
from collections.abc import Callable
from pathlib import Path

import pytest

from stack.cli.main import run
from tests.support.growth import grows_too_fast, lines_of, no_garbage_collection, seconds_of


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def numbered(line: str, count: int) -> str:
    return "".join(line.replace("#", str(number)) + "\n" for number in range(count))


def extending_services(count: int) -> dict[str, str]:
    service = "  s#: {extends: {file: base.yml, service: b#}}"
    return {
        "compose.yaml": f"services:\n{numbered(service, count)}",
        "base.yml": f"services:\n{numbered('  b#: {image: i}', count)}",
    }


def services_with_findings(count: int) -> dict[str, str]:
    service = "  s#: {image: i, user: $UNSET#, umask: 18, container_name: c#, networks: [n#]}"
    networks = numbered("  n#: {external: true}", count)
    return {"compose.yaml": f"services:\n{numbered(service, count)}networks:\n{networks}"}


@pytest.mark.slow
@pytest.mark.parametrize("files", [extending_services, services_with_findings])
@pytest.mark.parametrize("command", ["config", "check"])
def test_four_times_the_services_need_four_times_the_calls(
    command: str, files: Callable[[int], dict[str, str]]
) -> None:
    def calls(count: int) -> int:
        for name, text in files(count).items():
            Path(name).write_text(text)
        with no_garbage_collection(), cProfile.Profile() as profile:
            assert run([command]) == 0
        return sum(entry.callcount for entry in profile.getstats())

    calls(1)  # imports
    assert calls(120) < 4.1 * calls(30)


@pytest.mark.parametrize("strict", [False, True])
def test_the_time_for_unset_variables_grows_evenly(
    capsys: pytest.CaptureFixture[str], strict: bool
) -> None:
    Path("compose.yaml").write_text("services: {web: {image: i}}")

    def seconds(count: int) -> float:
        Path(".env").write_text(numbered("V#=$UNSET#", count))
        gc.disable()  # its time depends on what other tests have left
        try:
            taken = seconds_of(lambda: run(["config", *["--strict"] * strict]))
        finally:
            gc.enable()
        assert capsys.readouterr().err.count("is not set") == count
        return taken

    assert not grows_too_fast(seconds, 5000, noticeable_s=0.15)


def mounting_files(count: int, mode: str) -> None:
    for number in range(count):
        Path(f"f{number}").write_text("x")
    mounts = numbered(f"      - ./f#:/etc/f#:{mode}", count)
    Path("compose.yaml").write_text(f"services:\n  web:\n    image: i:1\n    volumes:\n{mounts}")


@pytest.mark.slow
@pytest.mark.parametrize(("mode", "count"), [("ro", 100), ("rw", 25)])
def test_four_times_the_mounted_files_need_about_four_times_the_lines(
    mode: str, count: int
) -> None:
    def lines(files: int) -> int:
        mounting_files(files, mode)
        return lines_of(lambda: run(["check"]))

    lines(1)  # imports
    assert lines(4 * count) < 4.5 * lines(count)


@pytest.mark.slow
@pytest.mark.parametrize("count", [1000, 5000])
def test_too_many_mounted_files_are_refused_with_a_way_out(
    capsys: pytest.CaptureFixture[str], count: int
) -> None:
    mounting_files(count, "ro")
    assert run(["check"]) != 0
    assert "mount a directory in place of many single files" in "".join(capsys.readouterr())
