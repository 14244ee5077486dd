"""A service that registers, watches its peers, calls `pay`, and drains on SIGTERM."""

import http.client
import json
import os
import signal
import sys
import threading
import time
import urllib.error
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

ENDPOINTS = os.environ.get("REGISTRY_ENDPOINTS", "http://127.0.0.1:8081").split(",")
TOKEN = os.environ.get("REGISTRY_TOKEN", "")
ADDRESS = os.environ.get("ADDRESS", "127.0.0.1")
PAY_URL = os.environ.get("PAY_URL", "")
SERVICE = "example"
# No call asks a node to wait for more than 1 s, so one that takes this long is frozen.
TIMEOUT_SECONDS = 3


class RegistryError(Exception):
    """The registry rejected a call, or no node responded."""


def log(*words: str) -> None:
    """Prints a line with one write, so that the lines of two threads do not mix."""
    print(" ".join(words) + "\n", end="", flush=True)


def call(method: str, path: str, body: object = None) -> Any:
    """Sends a call to the node that answered last, or else to the others."""
    headers = {"Authorization": f"Bearer {TOKEN}"} if TOKEN else {}
    headers["Content-Type"] = "application/json"
    data = None if body is None else json.dumps(body).encode()
    failure = ""
    endpoints = ENDPOINTS.copy()
    for index, endpoint in enumerate(endpoints):
        request = urllib.request.Request(endpoint + path, data, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as response:
                ENDPOINTS[:] = endpoints[index:] + endpoints[:index]
                return json.load(response)
        except urllib.error.HTTPError as error:
            failure = error.read().decode()
            if error.code < 500:
                break
        except (OSError, http.client.HTTPException) as error:
            failure = f"{endpoint}: {error}"
    raise RegistryError(failure)


class Registration:
    """Keeps one instance registered."""

    def __init__(self, port: int) -> None:
        self.path = f"/v1/instances/python-{ADDRESS}-{port}"
        self.url = f"http://{ADDRESS}:{port}"
        self.draining = False
        self.renewing = threading.Lock()
        self.register()

    def register(self) -> None:
        instance = {"service": SERVICE, "url": self.url, "ttlMs": 10_000}
        self.reg_rev = call("PUT", self.path, instance)["instance"]["regRev"]
        log("registered", self.url)

    def renew(self) -> None:
        try:
            call("POST", f"{self.path}/heartbeat?regRev={self.reg_rev}")
        except RegistryError as error:
            if "LEASE_LOST" not in str(error) or self.draining:
                raise
            self.register()

    def send_heartbeats(self) -> None:
        while True:
            time.sleep(3)
            try:
                with self.renewing:
                    self.renew()
            except RegistryError as error:
                print("heartbeat failed:", error, file=sys.stderr)

    def drain(self) -> None:
        """Waits until no balancer has a request. Ignores minReady after 30 s."""
        self.draining = True
        body = {"regRev": self.reg_rev, "deadlineMs": 1000}
        for second in range(60):
            body["force"] = second >= 30
            outcome = call("POST", f"{self.path}/drain", body)["outcome"]
            if outcome == "CONFIRMED":
                break
        log("drain:", outcome)

    def deregister(self) -> None:
        self.renewing.acquire()  # no heartbeat may follow the deregistration
        call("DELETE", f"{self.path}?regRev={self.reg_rev}")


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
    position, printed = "", None
    while True:
        try:
            response = call("GET", f"/v1/watch?service={SERVICE}&wait=1s{position}")
            settings = call("GET", f"/v1/services/{SERVICE}/settings")["settings"]
        except RegistryError as error:
            print("watch failed:", error, file=sys.stderr)
            time.sleep(1)
            continue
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
            position = f"&clusterId={header['clusterId']}&since={header.get('revision', 0)}"
        up = {one["url"] for one in instances.values() if is_callable(one, settings)}
        if up != printed:
            log("up:", *sorted(up))
            printed = up


def call_pay() -> tuple[int, bytes]:
    """Calls `pay` through this host's balancer, which picks an instance and retries."""
    if not PAY_URL:
        return 502, b"PAY_URL is not set\n"
    try:
        with urllib.request.urlopen(f"{PAY_URL}/", timeout=10) as response:
            return 200, response.read()
    except (OSError, http.client.HTTPException) as error:
        return 502, f"cannot call pay: {error}\n".encode()


class Handler(BaseHTTPRequestHandler):
    """Responds to every path, including the balancers' check of /health."""

    def do_GET(self) -> None:
        hello = 200, b"hello from Python\n"
        status, body = call_pay() if self.path == "/pay" else hello
        self.send_response(status)
        self.end_headers()
        self.wfile.write(body)


def main() -> None:
    signals = {signal.SIGTERM, signal.SIGINT}
    signal.pthread_sigmask(signal.SIG_BLOCK, signals)
    server = ThreadingHTTPServer((ADDRESS, 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    registration = Registration(server.server_port)
    threading.Thread(target=registration.send_heartbeats, daemon=True).start()
    threading.Thread(target=watch, daemon=True).start()

    signal.sigwait(signals)
    registration.drain()
    server.shutdown()
    registration.deregister()


if __name__ == "__main__":
    main()
