"""Code is locked in memory; `scripts/soak server` shows the effect."""

import subprocess
import sys
from pathlib import Path

from cluster.system.locked_code import lock_program

LOCKING = """
from pathlib import Path
from cluster.system.locked_code import lock_own_code
lock_own_code()
print(Path("/proc/self/smaps").read_text())
"""


def locked_mappings(smaps):
    """Return the access and the name of each mapping that is locked."""
    locked = []
    for words in map(str.split, smaps.splitlines()):
        if words and not words[0].endswith(":"):
            mapping = words[1], " ".join(words[5:])
        elif words[:1] == ["VmFlags:"] and "lo" in words:
            locked.append(mapping)
    return locked


def test_a_process_locks_its_code_but_not_its_heap():
    done = subprocess.run(
        [sys.executable, "-c", LOCKING], capture_output=True, text=True, check=True
    )
    locked = locked_mappings(done.stdout)
    assert {access for access, _ in locked} == {"r--p", "r-xp"}
    assert all(name.startswith("/") for _, name in locked)


def test_the_program_of_another_process_is_locked_until_the_lock_is_closed():
    def is_locked():
        return ("r--s", str(program)) in locked_mappings(Path("/proc/self/smaps").read_text())

    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as other:
        program = Path(f"/proc/{other.pid}/exe").resolve()
        size_bytes = program.stat().st_size
        assert lock_program(other.pid, size_bytes - 1) is None
        with lock_program(other.pid, size_bytes):
            assert is_locked()
        assert not is_locked()
    assert lock_program(other.pid, size_bytes) is None
