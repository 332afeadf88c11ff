"""The calls that the daemons add to a Python that was built for old systems."""

import errno
import os

import pytest

from cluster.daemon.missing_calls import add_missing_calls


def test_the_added_copy_of_a_range_keeps_its_offsets_and_reports_errors(tmp_path, monkeypatch):
    monkeypatch.delattr(os, "copy_file_range", raising=False)
    add_missing_calls()
    far = 5 << 30  # beyond 32 bits
    (tmp_path / "source").write_bytes(b"0123456789")
    with (tmp_path / "source").open("rb") as source, (tmp_path / "target").open("w+b") as target:
        assert os.copy_file_range(source.fileno(), target.fileno(), 4, 3, far) == 4
        assert os.pread(target.fileno(), 10, far - 1) == b"\x003456"
        with pytest.raises(OSError, match=os.strerror(errno.EBADF)):
            os.copy_file_range(target.fileno(), source.fileno(), 4, far, 0)
