"""The calls of the C library."""

import errno
import os

import pytest

from cluster.system import libc


def test_the_copy_of_a_range_keeps_its_offsets_and_reports_errors(tmp_path):
    far = 5 << 30  # beyond 32 bits
    (tmp_path / "source").write_bytes(b"0123456789")
    with (tmp_path / "source").open("rb") as source, (tmp_path / "target").open("w+b") as target:
        assert libc.copy_file_range(source.fileno(), target.fileno(), 4, 3, far) == 4
        assert os.pread(target.fileno(), 10, far - 1) == b"\x003456"
        with pytest.raises(OSError, match=os.strerror(errno.EBADF)):
            libc.copy_file_range(target.fileno(), source.fileno(), 4, far, 0)


def test_a_failed_call_names_its_path(tmp_path):
    with pytest.raises(FileNotFoundError, match="missing"):
        libc.exchange(tmp_path / "missing", tmp_path)


def test_a_file_in_memory_is_not_inherited():
    with os.fdopen(libc.memfd_create("key"), "rb") as file:
        assert not os.get_inheritable(file.fileno())
