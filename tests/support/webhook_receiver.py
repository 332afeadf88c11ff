"""The source of a program that accepts alerts, and prints the body of each as a line."""

PORT = 9000

RECEIVER = f"""
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers["Content-Length"])).decode(), flush=True)
        self.send_response_only(204)
        self.end_headers()
http.server.HTTPServer(("", {PORT}), Handler).serve_forever()
"""
