"""The checks of the long volume trial find what a bad move or a second writer leaves."""

import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tools.soak.volume_programs import KEYS, Damaged, Journal, Objects
from tools.soak.volume_runs import Run, second_writers

VOLUMES = {"db": ("data",), "app": ("assets", "state"), "worker": ("assets",)}


def ran(service: str, host: int, began_s: int, ended_s: int) -> Run:
    began, ended = (datetime.fromtimestamp(at, UTC) for at in (began_s, ended_s))
    return Run(service, host, f"{service}-{began_s}", began, ended)


@pytest.mark.parametrize(
    ("other", "is_second"),
    [
        (ran("app", 2, 9, 20), True),
        (ran("app", 1, 9, 20), True),
        (ran("worker", 2, 9, 20), True),
        (ran("worker", 1, 9, 20), False),
        (ran("app", 2, 11, 20), False),
        (ran("db", 2, 0, 20), False),
    ],
)
def test_only_services_that_share_a_volume_on_one_host_may_write_together(
    other: Run, is_second: bool
) -> None:
    assert bool(list(second_writers([ran("app", 1, 0, 10), other], VOLUMES))) == is_second


def test_two_volumes_of_different_moments_are_damaged(tmp_path: Path) -> None:
    first, second = tmp_path / "first", tmp_path / "second"
    first.mkdir()
    second.mkdir()
    journal = Journal("app", first, second)
    journal.put(1)
    earlier = (first / "app").read_bytes()
    journal.put(2)
    assert journal.numbers() == {1, 2}
    (first / "app").write_bytes(earlier)
    with pytest.raises(Damaged, match="different moments"):
        journal.numbers()


def test_an_object_keeps_all_its_numbers_and_a_mix_of_versions_is_damaged(tmp_path: Path) -> None:
    store = Objects(tmp_path)
    store.recover()
    numbers = [7, 7 + KEYS, 7 + 2 * KEYS]  # new, exchanged, replaced
    store.put(numbers[0])
    [place] = tmp_path.glob("?/key-7")
    shutil.copytree(place / "meta", tmp_path / "tmp/earlier")
    for number in numbers[1:]:
        store.put(number)
    assert store.numbers() == set(numbers)
    [place] = tmp_path.glob("?/key-7")
    shutil.copytree(tmp_path / "tmp/earlier", place / "meta", dirs_exist_ok=True)
    with pytest.raises(Damaged, match="mix of versions"):
        store.numbers()
