#!/usr/bin/env python3
"""Three nodes that are short of CPU time lose their leader, while balancers and supervisors keep calling them over TLS.

    cluster/tests/starved/run.py PATH/TO/cluster [--share 0.1] [--supervisors 50]

Exits with 0 if the registry serves again within a minute and no client has stopped. It serves when a write succeeds, every
supervisor's instance is listed and every balancer is connected. It works with the `cluster` of any release from 0.1.3, and
needs no root. Run nothing else on the machine, because a node cannot make up for a turn that it has lost.
"""

import argparse
import contextlib
import json
import os
import signal
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "testkit/scripts"))
from testkit import LocalCluster, wait_until

BALANCERS = 3
# A node runs for its share of each period, as under a cgroup's CPU quota.
PERIOD_S = 0.1
# How long the nodes are limited before the leader is killed, and how long they must keep serving afterwards.
SETTLE_S = 10
RECOVERY_S = 60


class Registry:
    """Observes the nodes without the SDK, so that all releases are measured alike."""

    def __init__(self, directory: Path, urls: list[str], supervisors: int) -> None:
        self.urls, self.supervisors = urls, supervisors
        self.tls = ssl.create_default_context(cafile=directory / "security/ca.pem")
        token = (directory / "security/root.token").read_text().strip()
        self.headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}

    def call(self, url: str, path: str, body: dict | None = None) -> dict:
        data, method = (json.dumps(body).encode(), "PUT") if body else (None, "GET")
        request = urllib.request.Request(url + path, data, self.headers, method=method)
        with urllib.request.urlopen(request, timeout=10, context=self.tls) as response:
            return json.load(response)

    def serving_at(self, url: str) -> dict[str, str] | None:
        """Returns the registration of each supervised instance, if the node at `url` serves."""
        with contextlib.suppress(OSError):
            self.call(url, "/v1/instances/probe", {"service": "probe", "url": "http://127.0.0.1:9"})
            listed = self.call(url, "/v1/instances")["instances"]
            instances = {it["id"]: it["regRev"] for it in listed if it["service"] != "probe"}
            balancers = self.call(url, "/v1/balancers")["participants"]
            connected = [it for it in balancers if it["state"].endswith("CONNECTED")]
            if len(instances) == self.supervisors and len(connected) == BALANCERS:
                return instances
        return None

    def serving(self) -> dict[str, str] | None:
        with ThreadPoolExecutor() as pool:
            return next(filter(None, pool.map(self.serving_at, self.urls)), None)


def limit(pid: int, cpu: int, share: float, stop: threading.Event) -> None:
    """Lets the process run on one CPU for `share` of the time, until `stop` is set or the process is gone."""
    with contextlib.suppress(ProcessLookupError, FileNotFoundError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread), {cpu})
        while not stop.is_set():
            os.kill(pid, signal.SIGSTOP)
            time.sleep(PERIOD_S * (1 - share))
            os.kill(pid, signal.SIGCONT)
            time.sleep(PERIOD_S * share)


def supervise(cluster: LocalCluster, urls: list[str], number: int) -> subprocess.Popen:
    security, state = cluster.directory / "security", cluster.directory / f"supervisor-{number}"
    state.mkdir()
    argv = [cluster.program, "registryctl", "--endpoints", ",".join(urls), "--ca-file", security / "ca.pem"]
    argv += ["--token-file", security / "root.token", "run", f"app-{number}", "--host", "127.0.0.1", "--port", "auto"]
    argv += ["--health-path", "/", "--follow", "--version", "v1", "--state-dir", state, "--"]
    argv += ["sh", "-c", f'exec {sys.executable} -m http.server --bind 127.0.0.1 "$PORT" 2>/dev/null']
    with open(state / "log", "w") as log:
        return subprocess.Popen(argv, cwd=state, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def processes(cluster: LocalCluster) -> dict[str, dict]:
    return {it["spec"]["name"]: it for it in json.loads((cluster.directory / "cluster.json").read_text())["processes"]}


def run(cluster: LocalCluster, share: float, count: int, cleanup: contextlib.ExitStack) -> bool:
    cleanup.callback(cluster.run, "down")
    cluster.run("up", "--detach", "--secure", "--free-ports", "--balancers", str(BALANCERS), "--backends", "0")
    nodes = {name: it for name, it in processes(cluster).items() if it["spec"]["kind"]["is"] == "node"}
    urls = {name: it["spec"]["kind"]["rest"] for name, it in nodes.items()}
    registry, supervisors = Registry(cluster.directory, list(urls.values()), count), []
    for number in range(count):
        supervisors.append(supervise(cluster, registry.urls, number))
        cleanup.callback(supervisors[-1].wait)
        cleanup.callback(supervisors[-1].kill)
    before = wait_until("all clients are registered", registry.serving, 120)

    stop, cpus = threading.Event(), sorted(os.sched_getaffinity(0))
    for number, node in enumerate(nodes.values()):
        limiter = threading.Thread(target=limit, args=(node["run"]["pid"], cpus[number % len(cpus)], share, stop))
        limiter.start()
        cleanup.callback(limiter.join)
        time.sleep(PERIOD_S / len(nodes))
    cleanup.callback(stop.set)
    time.sleep(SETTLE_S)

    def leader() -> str | None:
        for name, url in urls.items():
            with contextlib.suppress(OSError):
                if registry.call(url, "/v1/status")["role"].endswith("LEADER"):
                    return name
        return None

    victim = wait_until("the limited nodes have a leader", leader, RECOVERY_S)
    os.kill(nodes[victim]["run"]["pid"], signal.SIGKILL)
    registry.urls.remove(urls[victim])
    killed, since, after = time.monotonic(), None, {}
    while since is None or time.monotonic() < since + SETTLE_S:
        if since is None and time.monotonic() > killed + RECOVERY_S:
            print(f"the registry did not serve within {RECOVERY_S} s of its leader's death")
            return False
        after = registry.serving()
        since = after and (since or time.monotonic())
        time.sleep(1)
    stopped = sum(supervisor.poll() is not None for supervisor in supervisors)
    lost = sum(before.get(name) != registration for name, registration in after.items())
    print(f"serving again after {since - killed:.1f} s; {lost} of {count} leases lost; {stopped} supervisors stopped")
    return since - killed <= RECOVERY_S and stopped == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cluster", type=os.path.abspath)
    parser.add_argument("--share", type=float, default=0.1, help="the part of a core that each node gets")
    parser.add_argument("--supervisors", type=int, default=50)
    parser.add_argument("--dir", type=os.path.abspath, help="a new directory in which to keep the logs")
    args = parser.parse_args()
    with contextlib.ExitStack() as cleanup:
        directory = Path(args.dir or cleanup.enter_context(tempfile.TemporaryDirectory()))
        return 0 if run(LocalCluster(args.cluster, directory), args.share, args.supervisors, cleanup) else 1


if __name__ == "__main__":
    sys.exit(main())
