"""The settings of a daemon's process, each tried in a process of its own."""

import subprocess
import sys

SHOW_THRESHOLDS = """
import gc
from cluster.daemon.interpreter.process_settings import pace_collections

def show():
    pace_collections()
    print(gc.get_threshold()[2])

show()
heap = [str(number) for number in range(1_200_000)]
show()
del heap
show()
"""


def test_full_collections_are_rarer_only_while_the_heap_is_large() -> None:
    output = subprocess.check_output([sys.executable, "-c", SHOW_THRESHOLDS], text=True)
    before, large, after = map(int, output.split())
    assert before == after < large
