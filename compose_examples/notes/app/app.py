"""Keeps notes in PostgreSQL, and uploads in a directory that nginx serves."""

import json
import os
import signal
import sys
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg2


def query(statement, *values):
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as db, db, db.cursor() as cursor:
        cursor.execute(statement, values)
        return [row[0] for row in cursor]


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        notes = query("select text from notes order by id")
        self.answer({"title": os.environ["TITLE"], "notes": notes})

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path.startswith("/uploads/"):
            name = Path(self.path).name
            Path("/uploads", name).write_bytes(body)
            self.answer({"url": f"/uploads/{name}"})
        else:
            [number] = query("insert into notes (text) values (%s) returning id", body.decode())
            self.answer({"id": number})

    def answer(self, content):
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(content).encode() + b"\n")


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
ThreadingHTTPServer(("", 8000), Handler).serve_forever()
