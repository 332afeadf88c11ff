"""The servers that run in the containers of the soak test of volumes; this file is their whole program.

    objects DIRECTORY       an object store that renames, exchanges and removes directories at each write
    journal NAME DIRECTORY… appends each number to a file in each directory, in their order
    files DIRECTORY COUNT   so many small files, of which each write replaces one
    blocks DIRECTORY BYTES  one file of that size, of which each write changes a block

A request is a line, and so is its response:

    identity      words that were drawn when the volumes were empty
    put NUMBER    "stored", once the number is on disk
    list          all numbers, or "damaged: " and the reason
    grow BYTES    "grown", once each volume has so many bytes of other files, which puts change

A server ends when its disk fails, and puts its files in order when it starts.
"""

import contextlib
import ctypes
import hashlib
import os
import random
import shutil
import signal
import socketserver
import sys
import threading
import traceback
import zlib
from pathlib import Path

PORT = 7000
KEYS = 60
SHELVES = ("a", "b", "c")
RECORD_BYTES = 16
BALLAST_FILE_BYTES = 4 << 20
BLOCK_BYTES = 4096
SCRIBBLE_EVERY = 10
_HERE = -100  # AT_FDCWD
_EXCHANGE = 2  # RENAME_EXCHANGE


class Damaged(Exception):
    """The files are in a state that no crash explains."""


class Objects:
    """An object is a directory on one of the shelves, with all numbers of its key and their digest."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def recover(self) -> None:
        """Finish or undo the write that was interrupted."""
        shutil.rmtree(self._root / "tmp", ignore_errors=True)
        for name in ("tmp", *SHELVES):
            (self._root / name).mkdir(exist_ok=True)
        sync(self._root)
        for new in self._root.glob("?/*.new"):
            self._replace(new)

    def put(self, number: int) -> None:
        """Write the key's next version into a new directory, and put that in place of the old one."""
        key = f"key-{number % KEYS}"
        shelf = self._root / SHELVES[number % len(SHELVES)]
        place = next(self._root.glob(f"?/{key}"), shelf / key)
        content = b"%s %d" % (self._content(place) if place.exists() else b"", number)
        made = self._root / "tmp" / str(number)
        (made / "meta").mkdir(parents=True)
        write(made / "content", content)
        write(made / "meta" / hashlib.sha256(content).hexdigest(), b"")
        if place.exists() and number // KEYS % 2:
            exchange(made, place)
            sync(place.parent)
            shutil.rmtree(made)
        else:
            new = made.rename(place.with_suffix(".new"))
            sync(place.parent)
            self._replace(new)
        if number % 7 == 0:
            exchange(shelf, self._root / SHELVES[(number + 1) % len(SHELVES)])

    def numbers(self) -> set[int]:
        """All that were put."""
        known = {"tmp", "identity", "ballast", *SHELVES}
        if strays := {one.name for one in self._root.iterdir()} - known:
            raise Damaged(f"nobody made {sorted(strays)}")
        places = [one for one in self._root.glob("?/*") if not one.with_suffix(".new").exists()]
        places += self._root.glob("?/*.new")
        if len({place.stem for place in places}) != len(places):
            raise Damaged("an object is on two shelves")
        return {int(word) for place in places for word in self._content(place).split()}

    def _content(self, place: Path) -> bytes:
        try:
            content = (place / "content").read_bytes()
            digests = [one.name for one in (place / "meta").iterdir()]
        except FileNotFoundError as error:
            raise Damaged(f"{error.filename} is missing") from None
        if digests != [hashlib.sha256(content).hexdigest()]:
            raise Damaged(f"{place} is a mix of versions")
        return content

    def _replace(self, new: Path) -> None:
        shutil.rmtree(new.with_suffix(""), ignore_errors=True)
        new.rename(new.with_suffix(""))
        sync(new.parent)


class Journal:
    """A number reaches a file only after it is on disk in the files before."""

    def __init__(self, name: str, *roots: Path) -> None:
        self._files = [root / name for root in roots]

    def recover(self) -> None:
        """Cut off the record that was interrupted."""
        for path in self._files:
            path.touch()
            os.truncate(path, path.stat().st_size // RECORD_BYTES * RECORD_BYTES)
            sync(path.parent)

    def put(self, number: int) -> None:
        """Append a number to each file."""
        for path in self._files:
            with path.open("ab") as file:
                file.write(b"%*d\n" % (RECORD_BYTES - 1, number))
                file.flush()
                os.fsync(file.fileno())

    def numbers(self) -> set[int]:
        """Those that are in all files."""
        first, *others = (
            {int(word) for word in path.read_bytes().replace(b"\0", b" ").split()}
            for path in self._files
        )
        if torn := set().union(*others) - first:
            raise Damaged(f"the volumes are of different moments: {sorted(torn)[:9]}")
        return first.intersection(*others)


class Files:
    """Each number goes into one of many small files, which have checksums."""

    def __init__(self, root: Path, count: int) -> None:
        self._root = root
        self._count = count

    def recover(self) -> None:
        """Make the records, unless that has been done."""
        if not (self._root / "made").exists():
            for index in range(self._count):
                self._store(index, self._record(index, b""))
            if ctypes.CDLL(None).syncfs(os.open(self._root, os.O_RDONLY)):
                raise OSError("syncfs")
            write(self._root / "made", b"")

    def put(self, number: int) -> None:
        """Add a number to a record that is far from the last one."""
        index = number * 2654435761 % self._count
        record = self._record(index, b"%s %d" % (self._numbers_in(index), number))
        sync(self._store(index, record))

    def numbers(self) -> set[int]:
        """All that were put; every record is read."""
        return {int(n) for index in range(self._count) for n in self._numbers_in(index).split()}

    def _numbers_in(self, index: int) -> bytes:
        try:
            record = self._load(index)
        except FileNotFoundError as error:
            raise Damaged(f"{error.filename} is missing") from None
        if record[:8] != b"%08x" % zlib.crc32(record[8:], index):
            raise Damaged(f"record {index} is not as it was written")
        return record[8:].partition(b";")[0]

    def _record(self, index: int, numbers: bytes) -> bytes:
        content = b"%s;%s" % (numbers, os.urandom(self._filling_bytes(numbers)))
        return b"%08x%s" % (zlib.crc32(content, index), content)

    def _filling_bytes(self, numbers: bytes) -> int:
        return max(0, 200 - len(numbers))  # the size does not tell of a change

    def _load(self, index: int) -> bytes:
        return (self._root / str(index // 1000) / str(index)).read_bytes()

    def _store(self, index: int, record: bytes) -> Path:
        """Write a record; return what must be synced."""
        directory = self._root / str(index // 1000)
        new = self._root / "new"
        directory.mkdir(exist_ok=True)
        new.write_bytes(record)
        return new.rename(directory / str(index))


class Blocks(Files):
    """The same records as the blocks of one file."""

    def __init__(self, root: Path, size_bytes: int) -> None:
        super().__init__(root, size_bytes // BLOCK_BYTES)
        self._file = os.open(root / "blocks", os.O_RDWR | os.O_CREAT)

    def _filling_bytes(self, numbers: bytes) -> int:
        return BLOCK_BYTES - 9 - len(numbers)

    def _load(self, index: int) -> bytes:
        return os.pread(self._file, BLOCK_BYTES, index * BLOCK_BYTES)

    def _store(self, index: int, record: bytes) -> Path:
        os.pwrite(self._file, record, index * BLOCK_BYTES)
        return self._root / "blocks"


def write(path: Path, content: bytes) -> None:
    """Make a file that outlasts a power failure."""
    path.write_bytes(content)
    sync(path)
    sync(path.parent)


def sync(path: Path) -> None:
    """Bring a file or directory to the disk."""
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def exchange(one: Path, other: Path) -> None:
    """Let two directories change places in one step."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.renameat2(_HERE, bytes(one), _HERE, bytes(other), _EXCHANGE):
        raise OSError(ctypes.get_errno(), "renameat2")


def identity(root: Path) -> str:
    """The word of a volume; an empty one gets a new word."""
    if not (root / "identity").exists():
        drawn = root / f"identity-{os.urandom(6).hex()}"
        write(drawn, drawn.name.encode())
        with contextlib.suppress(FileExistsError):  # the other service of the volume was first
            os.link(drawn, root / "identity")
        drawn.unlink()
        sync(root)
    return (root / "identity").read_text()


def grow(root: Path, size_bytes: int) -> None:
    """Add files that cannot be compressed."""
    (root / "ballast").mkdir(exist_ok=True)
    for number in range(size_bytes // BALLAST_FILE_BYTES):
        write(root / "ballast" / str(number), os.urandom(BALLAST_FILE_BYTES))


def scribble(root: Path, rng: random.Random) -> None:
    """Change one block of the files of `grow`."""
    ballast = root / "ballast"
    files = list(ballast.iterdir()) if ballast.exists() else []
    if files:
        with rng.choice(files).open("r+b") as file:
            file.seek(rng.randrange(0, BALLAST_FILE_BYTES, BLOCK_BYTES))
            file.write(rng.randbytes(BLOCK_BYTES))


def serve(store: Objects | Journal | Files, roots: list[Path]) -> None:
    """Respond to requests, one at a time, until a signal or an error."""
    words = " ".join(map(identity, roots))
    store.recover()
    turn = threading.Lock()

    def respond(verb: str, number: str = "0") -> str:
        if verb == "put":
            store.put(int(number))
            if int(number) % SCRIBBLE_EVERY == 0:
                for root in roots:
                    scribble(root, random.Random(number))
            return "stored"
        if verb == "grow":
            for root in roots:
                grow(root, int(number))
            return "grown"
        return words if verb == "identity" else " ".join(map(str, store.numbers()))

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            for line in self.rfile:
                with turn:
                    try:
                        response = respond(*line.decode().split())
                    except Damaged as error:
                        response = f"damaged: {error}"
                    except OSError:
                        traceback.print_exc()
                        os._exit(1)
                self.wfile.write(f"{response}\n".encode())

    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    socketserver.ThreadingTCPServer(("", PORT), Handler).serve_forever(poll_interval=60)


if __name__ == "__main__":
    if sys.argv[1] == "objects":
        serve(Objects(Path(sys.argv[2])), [Path(sys.argv[2])])
    elif sys.argv[1] in ("files", "blocks"):
        kind = Files if sys.argv[1] == "files" else Blocks
        serve(kind(Path(sys.argv[2]), int(sys.argv[3])), [Path(sys.argv[2])])
    else:
        directories = [Path(word) for word in sys.argv[3:]]
        serve(Journal(sys.argv[2], *directories), directories)
