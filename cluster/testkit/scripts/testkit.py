"""Ports, waits, HTTP calls and a local cluster for the tests in Python. testkit.sh puts this module on the path."""

import json
import random
import socket
import subprocess
import time
import urllib.parse
from collections.abc import Callable
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPMessage
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

POLL_INTERVAL_S = 0.05
COMMAND_TIMEOUT_S = 120

_assigned_ports: set[int] = set()


def free_port() -> int:
    """Returns a port that is free for TCP and UDP on every address. Outgoing connections use higher ports."""
    first_ephemeral = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    while True:
        port = random.randrange(first_ephemeral // 2, first_ephemeral)
        if port in _assigned_ports:
            continue
        try:
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                with socket.socket(socket.AF_INET, kind) as probe:
                    probe.bind(("", port))
        except OSError:
            continue
        _assigned_ports.add(port)
        return port


def wait_until(
    description: str, condition: Callable[[], T], timeout: float, ignore: tuple[type[Exception], ...] = ()
) -> T:
    """Returns the first true result of `condition`. An exception of a type in `ignore` counts as false."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            if result := condition():
                return result
            last = repr(result)
        except ignore as error:
            last = f"{type(error).__name__}: {error}"
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out after {timeout} s waiting until {description}; last result: {last}")
        time.sleep(POLL_INTERVAL_S)


@dataclass
class Response:
    status: int
    headers: HTTPMessage
    text: str

    def json(self) -> Any:
        assert 200 <= self.status < 300, f"status {self.status}: {self.text}"
        return json.loads(self.text)


def request(
    method: str, url: str, body: Any = None, headers: dict[str, str] | None = None, timeout: float = 15
) -> Response:
    """Returns the response, whatever its status. A body that is not `str` or `bytes` is sent as JSON."""
    headers = dict(headers or {})
    if body is not None and not isinstance(body, str | bytes):
        body = json.dumps(body)
        headers.setdefault("Content-Type", "application/json")
    address = urllib.parse.urlsplit(url).netloc
    connection = HTTPConnection(address, timeout=timeout)
    try:
        connection.request(method, url.partition(address)[2] or "/", body, headers)
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read().decode())
    finally:
        connection.close()


@dataclass
class LocalCluster:
    """The cluster in `directory`, run by the `cluster` binary at `program`."""

    program: str
    directory: Path

    def run(self, *arguments: str) -> str:
        """Runs a `cluster` command, such as `kill node-1`, and returns its output."""
        argv = [self.program, "--dir", str(self.directory), *arguments]
        result = subprocess.run(argv, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False)
        assert result.returncode == 0, f"cluster {' '.join(arguments)} failed: {result.stdout}{result.stderr}"
        return result.stdout

    def status(self) -> Any:
        return json.loads(self.run("status", "-o", "json"))
