"""Writes a receipt for each order in the queue. An order leaves the queue only after that."""

import signal
import sys
import time
from pathlib import Path

import redis

DATA = Path("/data")
QUEUE = "waiting"
PAUSE_S = 0.2

cache = redis.Redis("redis", decode_responses=True, socket_timeout=5)


def work():
    for number in cache.lrange(QUEUE, 0, -1):
        (DATA / f"receipt-{number}").write_text(number)
        cache.lrem(QUEUE, 0, number)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    while True:
        try:
            work()
        except redis.RedisError as error:
            sys.stderr.write(f"{error}\n")
        time.sleep(PAUSE_S)
