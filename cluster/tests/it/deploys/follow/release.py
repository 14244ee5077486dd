"""A release with no shutdown handling, which responds with its version. The version, without digits, is its behaviour:

good     works
slow     works, but takes 3 s to start
crash    exits with 3 at once
unready  fails its health check
errors   passes its health check, and fails every request
posts    fails 30 % of POSTs
flaky    fails 20 % of all requests
dies     works for 20 requests, and then exits with 4
cold     fails its first 3 requests
loop     redirects every page to itself
shop     has only the page /login at shop.test, which needs the cookie that the redirect from / sets
lock     works, unless another copy runs
dated    fails every request once the file $MARKS/migrated exists
worker   has no port
caller   serves / by calling its own service at $WEB_URL

GET /download and GET /until-close do not end, GET /report takes 36 s, and GET /file and GET /export 42 s. GET /large has 64 MB.
The program creates the file VERSION.first in the directory $MARKS at its first request. If the file login is there
at its start, every page gets 403.
"""

import fcntl
import itertools
import os
import random
import sys
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

VERSION = sys.argv[1]
BEHAVIOUR = VERSION.rstrip("0123456789")
FAILURE_SHARES = {"errors": (1, 1), "posts": (0, 0.3), "flaky": (0.2, 0.2)}.get(BEHAVIOUR, (0, 0))
REQUESTS = itertools.count()
NEEDS_LOGIN = "MARKS" in os.environ and Path(os.environ["MARKS"], "login").exists()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_GET(self) -> None:
        if self.path == "/health":
            self.respond(503 if BEHAVIOUR == "unready" else 200)
        elif self.path == "/download":
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 9999\r\n\r\n")
            for _ in range(600):
                self.wfile.write(b"x")
                self.wfile.flush()
                time.sleep(0.5)
        elif self.path == "/large":
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 64000000\r\n\r\n" + b"x" * 64_000_000)
        elif self.path in ("/file", "/export"):
            header = b"Content-Length: 84" if self.path == "/file" else b"Content-Disposition: attachment; filename=a.csv"
            self.wfile.write(b"HTTP/1.0 200 OK\r\n" + header + b"\r\n\r\n")
            self.close_connection = True
            for _ in range(84):
                self.wfile.write(b"x")
                self.wfile.flush()
                time.sleep(0.5)
        elif self.path == "/until-close":
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\nx")
            self.wfile.flush()
            time.sleep(300)
        elif self.path == "/report":
            Path(os.environ["MARKS"], "report").touch()
            time.sleep(36)
            self.respond(200)
        elif BEHAVIOUR == "caller" and self.path == "/":
            direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with direct.open(os.environ["WEB_URL"] + "/api", timeout=20) as response:
                self.respond(response.status)
        elif NEEDS_LOGIN:
            self.respond(403)
        elif BEHAVIOUR == "loop":
            self.respond(301, ("Location", f"https://{self.headers['Host']}{self.path}"))
        elif BEHAVIOUR == "shop" and (self.headers["Host"], self.path) == ("shop.test", "/"):
            self.respond(302, ("Location", "/shop/login"), ("Set-Cookie", "seen=1; Path=/"))
        elif BEHAVIOUR == "shop":
            self.respond(200 if (self.path, self.headers["Cookie"]) == ("/login", "seen=1") else 404)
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
        is_cold = number < 3 and BEHAVIOUR == "cold"
        is_broken = BEHAVIOUR == "dated" and Path(os.environ["MARKS"], "migrated").exists()
        self.respond(500 if is_cold or is_broken or random.random() < failure_share else 200)

    def respond(self, status: int, *headers: tuple[str, str]) -> None:
        self.send_response(status)
        for name, value in headers:
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(VERSION)))
        self.end_headers()
        self.wfile.write(VERSION.encode())

    def log_message(self, *args: object) -> None:
        pass


if BEHAVIOUR == "crash":
    sys.exit(3)
if BEHAVIOUR == "slow":
    time.sleep(3)
if BEHAVIOUR == "worker":
    time.sleep(600)
if BEHAVIOUR == "lock":
    fcntl.flock(os.open(Path(os.environ["MARKS"], "lock"), os.O_CREAT), fcntl.LOCK_EX | fcntl.LOCK_NB)
assert os.environ["FLUX_VERSION"] == VERSION
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
