"""Sends a canary, and looks for it on a lab's switch; standard library only.

chatter WORD PREFIX     echo datagrams on port 8000, and from the first moment on send the canary
                        with a word to the first addresses of PREFIX.0/24
echo PORT               echo datagrams until standard input ends
stream WORD HOST PORT   send numbered canaries until standard input ends; print how many were sent,
                        and how many of them returned
listen [ADDRESS]        read all frames but those of one machine until standard input ends; print
                        as JSON how many had each word, were WireGuard's, and were missed, and their ports
"""

import collections
import contextlib
import json
import re
import signal
import socket
import struct
import sys
import threading
import time

CANARY = b"canary<%s>"
PORT = 8000
WIREGUARD_DATA = b"\4\0\0\0"
PAUSE_S = 0.02
MOST_WAITING = 25  # then it sends slowly: a busy machine must not fill WireGuard's queue
LAST_ANSWERS_S = 5.0
SO_RCVBUFFORCE, SOL_PACKET, PACKET_STATISTICS, ALL_PROTOCOLS = 33, 263, 6, 3


def until_input_ends() -> threading.Event:
    ended = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), ended.set()), daemon=True).start()
    print("ready", flush=True)
    return ended


def start_echo(port: int) -> None:
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    server.bind(("", port))

    def serve() -> None:
        while True:
            with contextlib.suppress(OSError):
                server.sendto(*server.recvfrom(2000))

    threading.Thread(target=serve, daemon=True).start()


def echo(port: str) -> None:
    start_echo(int(port))
    until_input_ends().wait()


def chatter(word: str, prefix: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    start_echo(PORT)
    client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    client.settimeout(0)
    while True:
        for number in range(2, 16):
            with contextlib.suppress(OSError):
                client.sendto(CANARY % word.encode(), (f"{prefix}.{number}", PORT))
        time.sleep(10 * PAUSE_S)


def stream(word: str, host: str, port: str) -> None:
    client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    sent, last, returned = 0, 0, set()

    def receive() -> None:
        nonlocal last
        while True:
            number = int(client.recv(2000).rpartition(b">")[2])
            returned.add(number)
            last = max(last, number)

    threading.Thread(target=receive, daemon=True).start()
    ended = until_input_ends()
    while not ended.wait(PAUSE_S if sent - last < MOST_WAITING else 10 * PAUSE_S):
        sent += 1
        with contextlib.suppress(OSError):
            client.sendto(CANARY % word.encode() + b"%d" % sent, (host, int(port)))
    limit = time.monotonic() + LAST_ANSWERS_S
    while last < sent and time.monotonic() < limit:
        time.sleep(PAUSE_S)
    print(sent, len(returned))


def listen(outsider: str = "0.0.0.0") -> None:
    frames = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ALL_PROTOCOLS))
    frames.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 1 << 26)
    frames.settimeout(PAUSE_S)
    words, encrypted, ports = collections.Counter(), 0, set()
    ended = until_input_ends()
    while not ended.is_set():
        try:
            frame = frames.recv(1 << 17)
        except TimeoutError:
            continue
        if socket.inet_aton(outsider) not in (frame[26:30], frame[30:34]):
            words.update(word.decode() for word in re.findall(CANARY % rb"(\w+)", frame))
            encrypted += (
                frame[23:24] == bytes([socket.IPPROTO_UDP]) and frame[42:46] == WIREGUARD_DATA
            )
            is_first_fragment = frame[12:14] == b"\x08\0" and not (frame[20] & 31 or frame[21])
            if is_first_fragment and (protocol := {6: "tcp", 17: "udp"}.get(frame[23])):
                ports.add(f"{min(struct.unpack_from('!HH', frame, 34))}/{protocol}")
    _, missed = struct.unpack("II", frames.getsockopt(SOL_PACKET, PACKET_STATISTICS, 8))
    print(json.dumps({"words": words, "encrypted": encrypted, "missed": missed, "ports": [*ports]}))


if __name__ == "__main__":
    {"chatter": chatter, "echo": echo, "stream": stream, "listen": listen}[sys.argv[1]](
        *sys.argv[2:]
    )
