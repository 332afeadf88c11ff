"""The first bytes of HTTP/2, and another process that sends them."""

import asyncio
import subprocess
import sys

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
SETTINGS = b"\0\0\0\4\0\0\0\0\0"
TALK = """
import socket, sys
connection = socket.socket(socket.AF_UNIX)
connection.connect(sys.argv[1])
connection.settimeout(60)
for part in sys.argv[2:]:
    connection.sendall(bytes.fromhex(part))
    sys.stdout.buffer.write(connection.recv(65536))
"""


async def other_process(script: str, *arguments: str) -> bytes:
    done = await asyncio.to_thread(
        subprocess.run, [sys.executable, "-c", script, *arguments], capture_output=True, check=False
    )
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout
