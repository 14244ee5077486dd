"""A server with no shutdown handling: SIGTERM ends it at once, with its requests.

POST /MS responds with the process id after MS milliseconds. If the file that $BROKEN names exists when the server
starts, its health check fails.
"""

import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

HEALTH = 503 if os.path.exists(os.environ.get("BROKEN", "")) else 200


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1  # One write, so that a kill cannot leave half a response.

    def do_GET(self):
        self.respond(HEALTH)

    def do_POST(self):
        time.sleep(int(self.path.strip("/")) / 1000)
        self.respond(200)

    def respond(self, status):
        body = str(os.getpid()).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args):
        pass


ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
