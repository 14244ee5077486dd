"""Replaces the instances of a service while Spring applications call it with their default caches."""

import os
import subprocess
import threading
import urllib.parse
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from harness import LOOPBACK, Backend, Cluster, Process, request
from test_spring import Application, jars, launch, native

# pytest finds the imported fixture by its name.
__all__ = ["jars"]

SERVICE = "pay"
INSTANCES = 2
CALL_INTERVAL_S = 0.2
# Bounds the callers if the test hangs.
CALLS_MAX = 2_000
DRAIN_DEADLINE_S = 120
# How long the calls continue after the last instance has stopped.
TAIL_S = 5


def registryctl(cluster: Cluster, *arguments: str) -> str:
    """Runs a command that must succeed, and returns its messages."""
    endpoints = ",".join(node.rest for node in cluster.nodes)
    argv = [os.environ["CLUSTER"], "registryctl", "--endpoints", endpoints, *arguments]
    result = subprocess.run(argv, capture_output=True, text=True, timeout=DRAIN_DEADLINE_S, check=False)
    assert result.returncode == 0, result.stderr
    return result.stderr


def default_settings(cluster: Cluster) -> dict[str, dict[str, object]]:
    """Returns only the addresses that each starter needs."""
    return {
        "consul": {
            "spring.cloud.consul.host": LOOPBACK,
            "spring.cloud.consul.port": urllib.parse.urlsplit(cluster.nodes[1].consul).port,
            "spring.cloud.consul.discovery.hostname": LOOPBACK,
        },
        "eureka": {
            "eureka.client.service-url.defaultZone": f"{cluster.nodes[2].eureka}/eureka/",
            "eureka.instance.hostname": LOOPBACK,
            "eureka.instance.ip-address": LOOPBACK,
        },
    }


def call_until(stop: threading.Event, caller: Application) -> Counter[str]:
    """Counts the calls by the address that answered, or as `failed`."""
    results: Counter[str] = Counter()
    while results.total() < CALLS_MAX and not stop.wait(CALL_INTERVAL_S):
        response = request("GET", f"{caller.url}/call/{SERVICE}")
        results[response.text.split()[-1] if response.status == 200 else "failed"] += 1
    return results


def test_rolling_restart_with_min_drain_loses_no_call(
    jars: dict[str, Path], cluster: Cluster, start: Callable[..., Process]
) -> None:
    with ExitStack() as stack:

        def add_instance(name: str) -> Backend:
            backend = stack.enter_context(Backend())
            instance = {"service": SERVICE, "url": f"http://{backend.address}", "ttlMs": 3_600_000}
            native(cluster, "PUT", f"/v1/instances/{name}", instance)
            return backend

        old = [add_instance(f"old-{number}") for number in range(INSTANCES)]
        registryctl(cluster, "service", "set", SERVICE, "--min-drain", "70s")
        pool, stop = stack.enter_context(ThreadPoolExecutor()), threading.Event()
        stack.callback(stop.set)
        callers = list(pool.map(lambda item: launch(*item, jars, start), default_settings(cluster).items()))
        # The first call fills each cache with the old instances.
        for caller in callers:
            assert request("GET", f"{caller.url}/call/{SERVICE}").status == 200
        calls = {caller.name: pool.submit(call_until, stop, caller) for caller in callers}

        new = []
        for number, backend in enumerate(old):
            new.append(add_instance(f"new-{number}"))
            assert "--min-drain" not in registryctl(cluster, "drain", f"old-{number}", "--wait")
            backend.__exit__()
            native(cluster, "DELETE", f"/v1/instances/old-{number}")
        threading.Timer(TAIL_S, stop.set).start()

        for name, results in calls.items():
            assert results.result().keys() == {backend.address for backend in old + new}, (name, results.result())
