"""Named pipes, as password managers provide them."""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def written_once(path: str | Path, content: bytes) -> Iterator[None]:
    """Make a named pipe that gives its content to the first reader; a second one would wait."""
    pipe = Path(path).absolute()
    os.mkfifo(pipe)
    writer = threading.Thread(target=pipe.write_bytes, args=(content,))
    writer.start()
    try:
        yield
    finally:
        end = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)  # frees a writer that had no reader
        writer.join()
        os.close(end)
