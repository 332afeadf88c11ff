"""The immutable mapping of tables."""

import random
import sys
import tracemalloc

import pytest

from cluster.store.plain_map import Map


def test_every_version_of_a_map_stays_equal_to_a_dictionary() -> None:
    rng = random.Random(1)
    found, wanted = Map({0: 0}), {0: 0}
    versions = []
    for step in range(4000):
        key = rng.randrange(1500)
        if key in wanted and rng.random() < 0.4:
            found = found.delete(key)
            del wanted[key]
        else:
            found, wanted[key] = found.set(key, step), step
        assert (len(found), key in found) == (len(wanted), key in wanted)
        assert found.get(key, -1) == wanted.get(key, -1)
        if step % 50 == 0:
            versions.append((found, dict(wanted)))
    for version, content in versions:
        assert sorted(version.items()) == sorted(content.items())
    with pytest.raises(KeyError):
        found.delete(-1)


def test_a_change_copies_a_small_part_of_a_large_map() -> None:
    large: Map[int, None] = Map()
    for key in range(20_000):
        large = large.set(key, None)
    tracemalloc.start()
    try:
        changed = large.set(-1, None)
        copied_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert len(changed) == 20_001
    assert copied_bytes < sys.getsizeof(dict(large)) / 20
