"""Places orders at a site until its input ends: order_client.py PAUSE PORT ADDRESS...

It prints the number and the monotonic time of each order that the site has acknowledged. It repeats
no order, and after a failure it goes on with the next address, as with several records in DNS.
"""

import http.client
import itertools
import select
import sys
import time
from contextlib import closing
from http import HTTPStatus

CONNECT_LIMIT_S = 0.5  # a packet that is dropped during a switch must not count as a longer outage
ANSWER_LIMIT_S = 5


def is_acknowledged(address: str, port: int, number: int) -> bool:
    with closing(http.client.HTTPConnection(address, port, CONNECT_LIMIT_S)) as connection:
        try:
            connection.connect()
            connection.sock.settimeout(ANSWER_LIMIT_S)
            connection.request("POST", f"/orders/{number}")
            return connection.getresponse().status == HTTPStatus.CREATED
        except OSError, http.client.HTTPException:
            return False


def main(pause_s: str, port: str, *addresses: str) -> None:
    turns = itertools.cycle(addresses)
    address = next(turns)
    for number in itertools.count(1):
        if is_acknowledged(address, int(port), number):
            print(number, time.monotonic(), flush=True)
        else:
            address = next(turns)
        readable, _, _ = select.select([sys.stdin], [], [], float(pause_s))
        if readable:
            return


if __name__ == "__main__":
    main(*sys.argv[1:])
