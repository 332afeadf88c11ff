"""Makes numbered lines of a container's log."""

import json


def entry(text: str, second: int = 0, stream: str = "stdout") -> bytes:
    """An entry as Docker writes it, which escapes <, > and &, and cuts zeros from the time."""
    time = f"1970-01-01T{second // 3600:02}:{second // 60 % 60:02}:{second % 60:02}.5Z"
    line = json.dumps(
        {"log": text, "stream": stream, "time": time}, separators=(",", ":"), ensure_ascii=False
    )
    for character in "<>&":
        line = line.replace(character, f"\\u{ord(character):04x}")
    return f"{line}\n".encode()


def numbered(count: int) -> bytes:
    return b"".join(entry(f"line {number}.\n", number) for number in range(count))
