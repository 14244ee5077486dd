"""A release with no shutdown handling, which responds with its version. The version, without digits, is its behaviour:

good     works
slow     works, but takes 3 s to start
crash    exits with 3 at once
unready  fails its health check
errors   passes its health check, and fails every request
posts    fails 30 % of POSTs
flaky    fails 20 % of all requests
dies     works for 20 requests, and then exits with 4

It creates the file VERSION.first in the directory $MARKS at its first request.
"""

import itertools
import os
import random
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

VERSION = sys.argv[1]
BEHAVIOUR = VERSION.rstrip("0123456789")
FAILURE_SHARES = {"errors": (1, 1), "posts": (0, 0.3), "flaky": (0.2, 0.2)}.get(BEHAVIOUR, (0, 0))
REQUESTS = itertools.count()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_GET(self) -> None:
        if self.path == "/health":
            self.respond(503 if BEHAVIOUR == "unready" else 200)
        else:
            self.serve(FAILURE_SHARES[0])

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.serve(FAILURE_SHARES[1])

    def serve(self, failure_share: float) -> None:
        number = next(REQUESTS)
        if number == 0 and "MARKS" in os.environ:
            Path(os.environ["MARKS"], f"{VERSION}.first").open("a").close()
        if number == 20 and BEHAVIOUR == "dies":
            os._exit(4)
        self.respond(500 if random.random() < failure_share else 200)

    def respond(self, status: int) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(VERSION)))
        self.end_headers()
        self.wfile.write(VERSION.encode())

    def log_message(self, *args: object) -> None:
        pass


if BEHAVIOUR == "crash":
    sys.exit(3)
if BEHAVIOUR == "slow":
    time.sleep(3)
assert os.environ["FLUX_VERSION"] == VERSION
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
