"""Serves notes from SQLite in WAL mode. Like many programs, it never closes its connection."""

import os
import signal
import sqlite3
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer


class Notes(BaseHTTPRequestHandler):
    """POST adds the note in the path, and GET lists all."""

    database: sqlite3.Connection

    def do_POST(self) -> None:
        self.database.execute("insert or ignore into notes values (?)", [self.path.lstrip("/")])
        self.do_GET()

    def do_GET(self) -> None:
        notes = [text for (text,) in self.database.execute("select text from notes")]
        self.send_response(HTTPStatus.OK)
        self.end_headers()
        self.wfile.write("\n".join(notes).encode())


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    path = os.environ.get("DATABASE", "/app/db.sqlite3")
    Notes.database = sqlite3.connect(path, isolation_level=None)
    Notes.database.execute("pragma journal_mode = wal")
    Notes.database.execute("create table if not exists notes (text primary key)")
    HTTPServer(("", 8000), Notes).serve_forever()
