"""Encodes and splits the frames of log streams in the Engine API.

Each frame has a header of 8 bytes (the stream's number, three zeros, the length as a big-endian
number) and a line, or a part of one.  Logs of containers with a terminal have no frames.
"""

from struct import Struct
from typing import Final

STDOUT: Final = 1
STDERR: Final = 2

_HEADER: Final = Struct(">B3xI")
_HEADER_BYTES: Final = _HEADER.size


def encode_frame(stream: int, content: bytes) -> bytes:
    """Return a frame."""
    return _HEADER.pack(stream, len(content)) + content


def split_frames(data: bytes) -> tuple[list[tuple[int, bytes]], bytes]:
    """Return the streams and contents of all complete frames, and the bytes after the last."""
    frames = []
    begin = 0
    size = len(data)
    while (start := begin + _HEADER_BYTES) <= size:
        stream, length = _HEADER.unpack_from(data, begin)
        if size < start + length:
            break
        begin = start + length
        frames.append((stream, data[start:begin]))
    return frames, data[begin:]
