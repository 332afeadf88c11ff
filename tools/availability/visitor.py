"""A visitor of the example, who knows only its name. `tools.availability.traffic` runs it.

    visitor.py upload|check NAME_SERVER URL CERTIFICATE

`upload` adds pictures until its input ends, and prints a line of JSON for each attempt. `check`
reads lines with the key and checksum of a picture, and prints those that the site does not have.
Like a resolver, the visitor remembers an address for as long as the record allows.
"""

import hashlib
import http.client
import json
import os
import select
import socket
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http import HTTPStatus
from urllib.parse import urlsplit

import dns.exception
import dns.resolver

PAUSE_S = 0.4
UPLOAD_LIMIT_S = 3
DOWNLOAD_LIMIT_S = 30
PICTURE_BYTES = 20_000
"""Garage keeps objects of less than 3 KiB among its metadata, and larger ones in files."""
FORM = (
    b'--boundary\r\nContent-Disposition: form-data; name="picture"; filename="noise.png"\r\n\r\n'
    b"%s\r\n--boundary--\r\n"
)
ERRORS = (OSError, http.client.HTTPException, dns.exception.DNSException)


class Visitor:
    def __init__(self, name_server: str, url: str, certificate: str) -> None:
        self._resolver = dns.resolver.Resolver(configure=False)
        self._resolver.nameservers = [name_server]
        self._resolver.cache = dns.resolver.Cache()
        self._url = urlsplit(url)
        self._tls = ssl.create_default_context(cafile=certificate)

    def upload(self) -> dict[str, str]:
        picture = os.urandom(PICTURE_BYTES)
        headers = {"Content-Type": "multipart/form-data; boundary=boundary"}
        try:
            with closing(self._connect(UPLOAD_LIMIT_S)) as connection:
                connection.request("POST", "/pictures", FORM % picture, headers)
                response = connection.getresponse()
                if response.status != HTTPStatus.SEE_OTHER:
                    return {"error": f"{response.status} {response.read(80).decode().strip()}"}
        except ERRORS as error:
            return {"error": repr(error)}
        key = response.headers["Location"].partition("#")[2]
        return {"picture": f"{key} {hashlib.sha256(picture).hexdigest()}"}

    def check(self, line: str) -> str:
        key, checksum = line.split()
        with closing(self._connect(DOWNLOAD_LIMIT_S)) as connection:
            connection.request("GET", f"/pictures/{key}")
            response = connection.getresponse()
            is_same = hashlib.sha256(response.read()).hexdigest() == checksum
        return "" if is_same else f"{key}: status {response.status}\n"

    def _connect(self, limit_s: float) -> http.client.HTTPConnection:
        name = self._url.hostname
        address = self._resolver.resolve(name)[0].address
        connection = http.client.HTTPConnection(name)
        connection.sock = socket.create_connection((address, self._url.port), limit_s)
        if self._url.scheme == "https":
            connection.sock = self._tls.wrap_socket(connection.sock, server_hostname=name)
        return connection


def main() -> None:
    visitor = Visitor(*sys.argv[2:])
    if sys.argv[1] == "check":
        with ThreadPoolExecutor(4) as pool:
            sys.stdout.writelines(pool.map(visitor.check, sys.stdin))
        return
    while not select.select([sys.stdin], [], [], PAUSE_S)[0]:
        outcome = visitor.upload()
        print(json.dumps({"at_s": time.monotonic(), **outcome}), flush=True)


if __name__ == "__main__":
    main()
