"""The machines: three hosts for flux, and one with PostgreSQL, Redis and an image registry, which is also the operator's."""

import json
import os
import secrets
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from guide import Host, create_ssh_key
from hosts import AUTHORITY, Internet
from machines import Site, eventually, run

GUIDE = Path(__file__).parents[3] / "docs/guides/django.md"
IMAGES = "10.0.0.10:5000"
# A deploy in doubt takes the longest: each of its holds can grow by five minutes.
COMMAND_S = 900


def domain(service: str) -> str:
    return f"{'shop' if service == 'web' else service}.example.com"


def within(seconds: float, what: str, condition: Callable[[], object], since: float | None = None) -> None:
    """Checks a promised time, counted from `since` or from now, and prints the actual one."""
    since = since or time.monotonic()
    eventually(what, condition, round(since + seconds - time.monotonic(), 1))
    elapsed = time.monotonic() - since
    print(f"{what}: after {elapsed:.1f} s")
    # A slow `condition` can succeed after the deadline.
    assert elapsed <= seconds, f"not within {seconds} s: {what}"


def in_parallel(action: Callable[[Any], Any], items: Collection[Any]) -> list[Any]:
    """Returns the result for each item, or raises all the failures."""
    with ThreadPoolExecutor(max(len(items), 1)) as pool:
        results = [pool.submit(action, item) for item in items]
    if failures := [error for result in results if (error := result.exception())]:
        raise BaseExceptionGroup(f"{len(failures)} of {len(items)} failed", failures)
    return [result.result() for result in results]


class Machine(Host):
    """A host on which each script has a shell of its own, so that threads can share it."""

    def __init__(self, site: Site, number: int, packages: str, *flags: str) -> None:
        # keepalived adds an address to the machine's own network namespace.
        super().__init__(site, number, packages, "--capability=CAP_NET_ADMIN", *flags)
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n127.0.1.1 {self.name}\n")
        (self.root / "etc/resolv.conf").write_text(f"nameserver {AUTHORITY}\n")

    def run(self, script: str, codes: tuple[int, ...] = (0,)) -> str:
        """Runs `script` in /root, checks its exit code, and returns its standard output and error."""
        # As after a login, the script has its own session. Linux can share the CPU by session.
        command = ["setsid", *self.enter, "bash", "-ec", f"exec 2>&1; cd /root\n{script}"]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=COMMAND_S, check=False)
        assert done.returncode in codes, f"exit code {done.returncode} on {self.name}:\n{script}\nOutput:\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def query(self, arguments: str) -> Any:
        return json.loads(self.output(f"registryctl {arguments} -o json"))

    def journal(self, service: str) -> str:
        return self.run(f"journalctl --sync; journalctl -o cat -u flux-run@{service}")

    def last_start(self, service: str) -> float:
        """Returns when the supervisor last started a copy, on the clock of `time.monotonic`."""
        entry = self.run(f"journalctl --sync; journalctl -o json -u flux-run@{service} --grep ': started process ' --reverse -n 1")
        return int(json.loads(entry)["__MONOTONIC_TIMESTAMP"]) / 1e6

    def supervisor(self, service: str) -> str:
        return self.unit(f"flux-run@{service}", "MainPID")

    def processes(self, service: str, name: str) -> set[str]:
        return set(self.output(f"pgrep -u flux-run-{service} {name}").split())

    def signal(self, service: str, name: str, signal: str) -> None:
        """Signals the service's oldest process of that name."""
        self.run(f"kill -{signal} $(pgrep --oldest -u flux-run-{service} {name})")


class World:
    """What the guide requires. This process joins the machines' network, so it needs a network namespace of its own."""

    def __init__(self, site: Site, packages: str) -> None:
        self.site, self.packages = site, packages
        run("ip", "-n", site.switch, "link", "add", "visitors", "up", "master", "bridge0", "type", "veth", "peer", "eth0", "netns", os.getpid())
        run("sh", "-ec", "ip address add 10.0.0.100/24 dev eth0; ip link set eth0 up; ip link set lo up")
        self.internet = Internet(site)
        self.tls = ssl.create_default_context(cafile=self.internet.files / "root.pem")
        create_ssh_key(site.work)
        (site.work / "uploads").mkdir()
        self.hosts = [Machine(site, number, packages, f"--bind={site.work}/uploads:/srv/uploads") for number in (1, 2, 3)]
        self.add_name("web")
        self.storage = self.computer = Machine(site, 10, packages)
        self.password = secrets.token_hex()
        self.storage.run(f"""
            pg_conftool set listen_addresses '*'
            echo 'host shop shop 10.0.0.0/24 scram-sha-256' >>/etc/postgresql/15/main/pg_hba.conf
            printf 'bind 10.0.0.10\\nprotected-mode no\\n' >>/etc/redis/redis.conf
            echo '{{version: 0.1, http: {{addr: "{IMAGES}"}}, storage: {{filesystem: {{rootdirectory: /var/lib/docker-registry}}}}}}' \\
                >/etc/docker/registry/config.yml
            systemctl start postgresql redis-server docker-registry
            runuser -u postgres -- psql -c "create user shop password '{self.password}'" -c 'create database shop owner shop'
        """)

    def add_name(self, service: str) -> None:
        """Points the service's domain at the first host."""
        record = json.dumps({"host": domain(service), "addresses": ["10.0.0.1"]})
        urllib.request.urlopen(f"http://{AUTHORITY}:8055/add-a", record.encode(), 30).close()
        for host in self.hosts:
            host.run(f"echo 10.0.0.1 {domain(service)} >>/etc/hosts")

    def sql(self, query: str) -> str:
        return self.storage.run(f'cd /; runuser -u postgres -- psql -At shop -c "{query}"')

    def remove(self, service: str, hosts: list[Machine]) -> None:
        in_parallel(lambda host: host.run(f"registryctl uninstall {service} --delete-variables"), hosts)
        self.hosts[0].run(f"registryctl service set {service} --route none")
