"""Prints each alert that it receives as a line of JSON. `tools.visitors.reports` runs it.

Its arguments are the address and the port to listen on.
"""

import json
import sys
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer


class Server(TCPServer):
    allow_reuse_address = True  # a soak test starts it again while its connections are in TIME_WAIT


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        print(json.dumps(message), flush=True)
        self.send_response_only(HTTPStatus.NO_CONTENT)
        self.end_headers()


if __name__ == "__main__":
    Server((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
