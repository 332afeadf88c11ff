"""A tiny shop: POST / places an order, and GET / shows the release and the number of orders."""

import os
import signal
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2

RELEASE = os.environ["RELEASE"]
DATABASE_URL = os.environ["DATABASE_URL"]


class Shop(BaseHTTPRequestHandler):
    timeout = 5

    def do_GET(self):
        if self.path == "/health":
            self.respond(200, "ok")
        else:
            self.count_orders(new=0)

    def do_POST(self):
        self.count_orders(new=1)

    def count_orders(self, new):
        try:
            with closing(psycopg2.connect(DATABASE_URL, connect_timeout=5)) as database, database:
                cursor = database.cursor()
                cursor.execute("create table if not exists orders (placed timestamptz)")
                cursor.execute("insert into orders select now() from generate_series(1, %s)", [new])
                cursor.execute("select count(*) from orders")
                [count] = cursor.fetchone()
        except psycopg2.OperationalError:
            self.respond(503, "the database is down")
        else:
            self.respond(200, f"release {RELEASE}, {count} orders")

    def respond(self, status, text):
        self.send_response(status)
        self.send_header("Content-Type", "text/plain")
        self.end_headers()
        self.wfile.write(f"{text}\n".encode())

    def log_request(self, *details):
        if self.path != "/health":
            super().log_request(*details)


with ThreadingHTTPServer(("", 8000), Shop) as server:
    # For zero downtime, a server must finish its open requests when it is told to stop.
    server.daemon_threads = False
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
    server.serve_forever()
