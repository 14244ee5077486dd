"""Deploys behind HAProxy and nginx, with the configurations and the drain time of docs/reference/dns.md."""

import os
import shlex
import subprocess
import sys
import time
from collections import Counter

from harness import HERE, LOOPBACK, free_port, request, wait_until
from watchers import documented_config, nginx_config

# It responds with its process id, and SIGTERM ends it at once.
SERVER = HERE / "../../it/deploys/server.py"
# Whether a proxy is left without servers depends on the time of its lookups.
VERSIONS = ("v2", "v3", "v4", "v5")
COPIES = 2


def start_proxies(start, work, dns):
    """Returns the URL of each proxy."""
    haproxy, nginx = f"{LOOPBACK}:{free_port()}", f"{LOOPBACK}:{free_port()}"
    config = documented_config("haproxy", {"127.0.0.1:8600": dns, "127.0.0.1:8000": haproxy})
    (work / "haproxy.cfg").write_text(config)
    start("haproxy", ["haproxy", "-db", "-n", "100", "-f", work / "haproxy.cfg"])
    config = documented_config("nginx", {"127.0.0.1:8600": dns, "127.0.0.1:8000": nginx}, containing="upstream")
    (work / "nginx.conf").write_text(nginx_config(config))
    start("nginx", [os.environ["NGINX_WITH_SRV"], "-p", ".", "-e", "stderr", "-c", work / "nginx.conf"])
    return {"HAProxy": f"http://{haproxy}", "nginx": f"http://{nginx}"}


def test_deploys_fail_no_request(cluster, start, work):
    node = cluster.followers()[0]
    (work / "registryctl").symlink_to(os.environ["CLUSTER"])
    registryctl = [work / "registryctl", "--endpoints", node.rest]
    flags = ["--follow", "--version", "v1", "--copies", COPIES, "--host", LOOPBACK, "--state-dir", work / "state"]
    start("supervisor", [*registryctl, "run", "web", *flags, "--", sys.executable, SERVER], {"HOST": LOOPBACK})
    _, *setting = shlex.split(documented_config("sh", {}, containing="--min-drain"))
    subprocess.run([*registryctl, *setting], check=True, timeout=60)
    proxies = start_proxies(start, work, node.dns)
    for name, url in proxies.items():
        wait_until(f"{name} serves", lambda url=url: request("GET", url).status == 200)

    statuses, reached = Counter(), set()
    for version in VERSIONS:
        deploy = start(version, [*registryctl, "deploy", "web", version, "--steps", "100", "--hold", "1s"])
        deadline = time.monotonic() + 120
        while deploy.popen.poll() is None and time.monotonic() < deadline:
            for name, url in proxies.items():
                response = request("POST", f"{url}/0")
                statuses[name, response.status] += 1
                reached.add((name, response.text))
            time.sleep(0.03)
        assert deploy.popen.poll() == 0, deploy.output()
        assert set(statuses) == {(name, 200) for name in proxies}, statuses
    print(statuses)
    assert len(reached) == len(proxies) * COPIES * (len(VERSIONS) + 1), reached
