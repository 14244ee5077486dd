"""A service that registers, watches its peers, calls `pay`, and drains on SIGTERM."""

import contextlib
import http.client
import json
import os
import select
import signal
import socket
import socketserver
import ssl
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from threading import Thread
from typing import Any

NODES = os.getenv("REGISTRY_ENDPOINTS") or os.getenv("REGISTRY_URL") or "http://127.0.0.1:8081"
ENDPOINTS = [node.rstrip("/") for node in NODES.replace(",", " ").split()]
SERVICE = os.getenv("SERVICE_NAME") or "example"
ADDRESS = os.getenv("ADDRESS", "")
PAY_URL = os.getenv("PAY_URL", "")
# How long open requests may take once the instance drains.
DEADLINE_SECONDS = 30
# How long a drain waits for a registry that does not answer. An election takes less.
OUTAGE_SECONDS = 10
# After this much of that wait, the health check fails, so that callers leave anyway.
UNHEALTHY_SECONDS = 2
# No call asks a node to wait for more than 1 s, so one that takes this long is frozen.
TIMEOUT_SECONDS = 3


class RegistryError(Exception):
    """The registry rejected a call, or no node responded."""


def log(*words: str) -> None:
    """Prints a line with one write, so that the lines of two threads do not mix."""
    print(" ".join(words) + "\n", end="", flush=True)


def token() -> str:
    text = os.getenv("REGISTRY_TOKEN", "")
    if not text and (file := os.getenv("REGISTRY_TOKEN_FILE")):
        text = Path(file).read_text(encoding="utf-8")
    lines = (line.partition("#")[0].strip() for line in text.splitlines())
    return next(filter(None, lines), "")


def send(method: str, url: str, body: object) -> tuple[int, Any]:
    """Reads the token and the CA for each call, because both can be rotated."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
    if secret := token():
        request.add_header("Authorization", f"Bearer {secret}")
    tls = None
    if file := os.getenv("REGISTRY_CA_FILE"):
        tls = ssl.create_default_context(cafile=Path(file).resolve(strict=True))
    try:
        with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS, context=tls) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def call(method: str, path: str, body: object = None) -> Any:
    """Sends a call to the node that answered last, or else to the others."""
    failures = []
    endpoints = ENDPOINTS.copy()
    for index, endpoint in enumerate(endpoints):
        try:
            status, response = send(method, endpoint + path, body)
        except (OSError, ValueError, http.client.HTTPException) as error:
            failures.append(f"{endpoint}: {error}")
            continue
        if status < 300:
            ENDPOINTS[:] = endpoints[index:] + endpoints[:index]
            return response
        if status < 500 and status != 429:
            raise RegistryError(response)
        failures.append(f"{endpoint}: {response}")
    raise RegistryError("; ".join(failures))


def own_address() -> str:
    """Returns the address at which the balancers reach this host."""
    if ADDRESS not in ("", "0.0.0.0", "::"):
        return ADDRESS
    if recorded := os.getenv("FLUX_HOST_ADDRESS"):
        return recorded
    for endpoint in ENDPOINTS:
        # Connecting a UDP socket selects a route and sends nothing.
        with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as probe:
            probe.connect((urllib.parse.urlsplit(endpoint).hostname or "", 1))
            return str(probe.getsockname()[0])
    sys.exit("no IPv4 route to the registry; set FLUX_HOST_ADDRESS")


class Registration:
    """Keeps one instance registered. `reg_rev` limits each call to this registration."""

    def __init__(self, host: str, port: int) -> None:
        self.path = f"/v1/instances/{SERVICE}-{host.replace(':', '-')}-{port}"
        self.url = f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"
        self.reg_rev = ""

    def renew(self) -> None:
        """Sends a heartbeat, or registers if there is no lease."""
        if self.reg_rev:
            try:
                call("POST", f"{self.path}/heartbeat?regRev={self.reg_rev}")
                return
            except RegistryError as error:
                if "LEASE_LOST" not in str(error):
                    raise
        metadata = {"flux-deadline": f"{DEADLINE_SECONDS}s"}
        instance = {"service": SERVICE, "url": self.url, "ttlMs": 10_000, "metadata": metadata}
        self.reg_rev = call("PUT", self.path, instance)["instance"]["regRev"]
        log("registered", self.url)

    def drain(self) -> bool:
        """Returns whether every balancer has confirmed that it has no request."""
        answered = time.monotonic()
        end = force_at = answered + DEADLINE_SECONDS
        while time.monotonic() < min(end, answered + OUTAGE_SECONDS):
            Handler.unhealthy_at = answered + UNHEALTHY_SECONDS
            try:
                self.renew()
                # With a longer deadlineMs, the call would block for the service's minDrain.
                body = {"regRev": self.reg_rev, "deadlineMs": 500, "force": answered > force_at}
                report = call("POST", f"{self.path}/drain", body)
                answered = time.monotonic()
                # A lost balancer may still send requests.
                if report["outcome"] == "CONFIRMED" and not report.get("lost"):
                    return True
                # The waits for minReady and minDrain do not count against the deadline.
                awaited = [one.get("name") for one in report.get("unconfirmed", [])]
                if report["outcome"] == "BUDGET_NOT_MET" or "minDrain" in awaited:
                    end = answered + DEADLINE_SECONDS
            except RegistryError as error:
                log(f"drain failed: {error}")
            time.sleep(0.5)
        return False


def is_callable(instance: Any, settings: Any) -> bool:
    """Leaves out a version that is on trial, on standby or rolled back."""
    version, deploy = instance.get("version", ""), settings.get("deploy")
    if instance["status"] != "UP":
        return False
    if deploy and deploy["phase"] != "FINISHING" and not deploy.get("stopFirst"):
        return bool(version == deploy["oldVersion"])
    return not settings.get("traffic") or bool(settings["traffic"].get(version))


def watch() -> None:
    """Prints the URLs of the instances to call, after each change."""
    instances: dict[str, Any] = {}
    position = "&history=none"
    printed = None
    while True:
        try:
            response = call("GET", f"/v1/watch?service={SERVICE}&wait=1s{position}")
            settings = call("GET", f"/v1/services/{SERVICE}/settings")["settings"]
        except RegistryError as error:
            log(f"watch failed: {error}")
            time.sleep(1)
            continue
        # The history position lets a registry that was rolled back send a reset.
        history = urllib.parse.quote(response.get("history") or "none")
        for update in response["updates"]:
            if update.get("reset", {}).get("first"):
                instances.clear()
            for instance in update.get("reset", {}).get("instances", []):
                instances[instance["id"]] = instance
            for event in update.get("events", {}).get("events", []):
                instances[event["instance"]["id"]] = event["instance"]
                if event["kind"] != "PUT":
                    del instances[event["instance"]["id"]]
            header = update["header"]
            revision = header.get("revision", "0")  # a string, omitted while it is 0
            position = f"&clusterId={header['clusterId']}&since={revision}&history={history}"
        up = {one["url"] for one in instances.values() if is_callable(one, settings)}
        if up != printed:
            log("up:", *sorted(up))
            printed = up


def call_pay() -> tuple[int, bytes]:
    """Calls `pay` through this host's balancer, which picks an instance and retries."""
    if not PAY_URL:
        return 502, b"PAY_URL is not set\n"
    try:
        with urllib.request.urlopen(f"{PAY_URL}/", timeout=DEADLINE_SECONDS) as response:
            return 200, response.read()
    except (OSError, http.client.HTTPException) as error:
        return 502, f"cannot call pay: {error}\n".encode()


class Handler(BaseHTTPRequestHandler):
    """Responds to every path, including the balancers' check of /health."""

    timeout = 10  # An idle connection must not delay the exit for longer.
    unhealthy_at = float("inf")

    def do_GET(self) -> None:
        hello = 200, b"hello from Python\n"
        status, body = call_pay() if self.path == "/pay" else hello
        if self.path == "/health" and time.monotonic() > self.unhealthy_at:
            status, body = 503, b"stopping\n"
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code: object = "-", size: object = "-") -> None:
        if " /health " not in self.requestline:
            log(f"port {self.connection.getsockname()[1]}: {self.requestline!r} {code}")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 128

    def __init__(self, host: str, port: int) -> None:
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, port), Handler)

    def stop(self) -> None:
        """Stops listening, and waits for the open requests."""
        self.shutdown()
        # Closing the socket would reset the connections that wait to be accepted.
        while select.select([self], [], [], 0)[0]:
            self.handle_request()
        self.server_close()


def main() -> None:
    signals = {signal.SIGTERM, signal.SIGINT}
    signal.pthread_sigmask(signal.SIG_BLOCK, signals)
    signal_waiter = Thread(target=signal.sigwait, args=[signals], daemon=True)
    signal_waiter.start()
    host = own_address()
    server = Server(ADDRESS or host, int(os.getenv("PORT") or 0))
    Thread(target=server.serve_forever, daemon=True).start()
    Thread(target=watch, daemon=True).start()

    registration = Registration(host, server.server_address[1])
    while signal_waiter.is_alive():
        try:
            registration.renew()
        except RegistryError as error:
            log(f"registration failed: {error}")
        signal_waiter.join(3)

    if registration.reg_rev:
        log("drain:", "CONFIRMED" if registration.drain() else "not confirmed")
    stopping = Thread(target=server.stop)
    stopping.start()
    stopping.join(DEADLINE_SECONDS)
    if stopping.is_alive():
        log("requests are still open at the deadline")
    if registration.reg_rev:
        try:
            call("DELETE", f"{registration.path}?regRev={registration.reg_rev}")
        except RegistryError as error:
            log(f"deregistration failed: {error}")
    if stopping.is_alive():
        os._exit(0)  # A normal exit would wait for those requests.


if __name__ == "__main__":
    main()
