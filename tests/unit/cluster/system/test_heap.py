"""Large buffers get fresh pages, except during a transfer."""

import subprocess
import sys

PROGRAM = """
import resource
from cluster.system.heap import heap

def print_page_faults():
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    for _ in range(50):
        bytearray(b"x") * (1 << 20)
    print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)

heap.return_large_blocks()
with heap.reusing_buffers():
    with heap.reusing_buffers():
        pass
    print_page_faults()
print_page_faults()
"""


def test_buffers_are_reused_until_the_last_transfer_ends() -> None:
    during, afterwards = map(int, subprocess.check_output([sys.executable, "-c", PROGRAM]).split())
    assert during * 10 < afterwards
