"""Requests over HTTPS through each host's balancer in turn. None is retried."""

import contextlib
import http.client
import itertools
import json
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from machines import eventually
from world import World, domain

KEEPALIVE_S = 45
VISITS_MAX = 20_000


class RequestError(Exception):
    """A request got no response, or another status than 200."""


class Visitor:
    def __init__(self, world: World, service: str) -> None:
        self.tls, self.service, self.domain = world.tls, service, domain(service)
        self.balancers = itertools.cycle([host.address for host in world.hosts])

    def request(self, path: str = "/", body: str | None = None, headers: dict[str, str] | None = None) -> str:
        address, method = next(self.balancers), "GET" if body is None else "POST"
        what = f"{method} {self.domain}{path} at {address}"
        try:
            with contextlib.closing(http.client.HTTPConnection(self.domain)) as connection:
                connection.sock = self.tls.wrap_socket(socket.create_connection((address, 443), 150), server_hostname=self.domain)
                # Like a browser, the visitor probes a silent connection. It otherwise never learns that the address has moved.
                connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
                connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_S)
                connection.request(method, path, body, headers or {})
                response = connection.getresponse()
                text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise RequestError(f"{what}: {error!r}") from error
        if response.status != 200:
            raise RequestError(f"{what}: {response.status} {text[:200]}")
        return text

    def page(self) -> dict[str, Any]:
        """Returns the fields of the home page, or none if the request fails."""
        try:
            return json.loads(self.request())
        except RequestError:
            return {}

    def sample(self, field: str) -> set[Any]:
        """Returns the field's values in enough requests to reach six copies through each balancer."""
        return {self.page().get(field) for _ in range(18)}

    def await_version(self, version: str) -> None:
        eventually(f"{self.domain} serves {version}", lambda: self.sample("version") == {version}, 120)


@contextlib.contextmanager
def visits(visit: Callable[[], object], pause_s: float = 0.1) -> Iterator[None]:
    """Starts `visit` at this interval during the block, without waiting for earlier ones. Fails if a request did."""
    done = threading.Event()
    with ThreadPoolExecutor(32) as pool:
        started = [pool.submit(visit)]

        def repeat() -> None:
            while not done.wait(pause_s):
                assert len(started) < VISITS_MAX
                started.append(pool.submit(visit))

        timer = pool.submit(repeat)
        try:
            yield
        finally:
            done.set()
            timer.result()
    failures = [error for one in started if (error := one.exception())]
    assert not failures, f"{len(failures)} of {len(started)} visits failed: {failures[:10]}"
    print(f"{len(started)} visits")
