"""Follows the PostgreSQL section of docs/guides/keys.md: three hosts from `init --consul`, two Patronis and a TCP port.

The tests build on each other. They need root, to run PostgreSQL as its own user.
"""

import contextlib
import json
import os
import random
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psutil
import psycopg
import pytest
import testkit
import yaml
from harness import DEADLINE_S, HERE, Process, wait_until
from testkit import free_port, request

GUIDE = (HERE.parents[3] / "docs/guides/keys.md").read_text()
# Patroni's shortest. Its session ends this long after the last renewal.
TTL_S = 20
# The user postgres may be unable to read the tests' own Python and its packages.
PYTHON = "/usr/bin/python3"


def block(marker: str) -> Any:
    """Returns the guide's YAML block that contains `marker`."""
    return yaml.safe_load(next(text for text in re.findall(r"```ya?ml\n(.*?)```", GUIDE, re.DOTALL) if marker in text))


class Site:
    """The three hosts, which are named after their addresses, and the databases."""

    def __init__(self, start: Callable[..., Process], work: Path, home: Path) -> None:
        self.start, self.work, self.home = start, work, home
        network = f"127.{random.randrange(1, 128)}.{random.randrange(256)}"
        self.hosts = [f"{network}.{number}" for number in (1, 2, 3)]
        self.nodes: dict[str, Process] = {}
        self.patronis: dict[str, Process] = {}
        self.apis: dict[str, str] = {}
        self.node_of: dict[str, str] = {}
        self.port, self.token = free_port(), ""

    def try_ctl(self, *arguments: str, host: str = "") -> subprocess.CompletedProcess[str]:
        argv = [os.environ["CLUSTER"], "registryctl", "--root", self.work / (host or self.hosts[0]), "-o", "json"]
        return subprocess.run([*argv, *arguments], capture_output=True, text=True, timeout=DEADLINE_S, check=False)

    def ctl(self, *arguments: str, host: str = "") -> Any:
        result = self.try_ctl(*arguments, host=host)
        assert result.returncode == 0, result.stderr
        return json.loads(result.stdout)

    def get(self, host: str, path: str) -> Any:
        call = urllib.request.Request(f"https://{host}:8500/v1/{path}", headers={"X-Consul-Token": self.token})
        with urllib.request.urlopen(call, timeout=15, context=ssl.create_default_context(cafile=self.home / "ca.pem")) as body:
            return json.load(body)

    def start_node(self, host: str) -> None:
        config = self.work / host / "etc/flux/registry-node.yaml"
        self.nodes[host] = self.start(f"node-{host}", [os.environ["CLUSTER"], "node", "--config", config])

    def install(self) -> None:
        command = ["init", "--consul"]
        for host in self.hosts:
            (self.work / host).mkdir()
            result = self.ctl(*command, "--address", host, "--http-port", str(free_port()), host=host)
            self.start_node(host)
            wait_until("the cluster lists its hosts", lambda: self.ctl("hosts")["hosts"])
            if command[0] == "init":
                command = ["join", result["invitation"]]
        wait_until("all nodes vote", lambda: [one["node_state"] for one in self.ctl("hosts")["hosts"]] == ["voter"] * 3)
        self.ctl("hosts", "refresh")
        self.token = self.ctl(*re.findall(r"registryctl (token create patroni .*)", GUIDE)[0].split())["token"]
        etc = self.work / self.hosts[0] / "etc/flux"
        shutil.copy(etc / "ca.pem", self.home)
        self.start("balancer", [os.environ["CLUSTER"], "balancer", "--config", etc / "balancer.yaml"])
        self.ctl(*re.findall(r"registryctl (service set pg .*)", GUIDE)[0].replace("6432", str(self.port)).split())

    def leader(self) -> str:
        return wait_until("there is a leader", lambda: self.get(self.hosts[0], "status/leader")).partition(":")[0]

    def configure_patroni(self, name: str, host: str) -> None:
        config, api, database = block("register_service"), f"{host}:{free_port()}", f"{host}:{free_port()}"
        config |= {"name": name, "restapi": {"listen": api, "connect_address": api}, "watchdog": {"mode": "off"}}
        config["consul"] |= {"url": f"https://{host}:8500", "cacert": str(self.home / "ca.pem"), "token": self.token}
        config["bootstrap"]["dcs"] |= {"ttl": TTL_S, "loop_wait": 2, "retry_timeout": 6}
        config["postgresql"] |= {
            "listen": database,
            "connect_address": database,
            "data_dir": str(self.home / name),
            "bin_dir": os.environ["POSTGRES_BIN"],
            "pgpass": str(self.home / f"{name}.pgpass"),
            "parameters": {"unix_socket_directories": str(self.home), "shared_buffers": "16MB"},
            "pg_hba": [line.replace("10.0.0.0/8", "127.0.0.0/8") for line in config["postgresql"]["pg_hba"]],
        }
        (self.home / f"{name}.yml").write_text(yaml.safe_dump(config))
        self.apis[name], self.node_of[name] = f"http://{api}", host

    def start_patroni(self, name: str, role: str) -> None:
        user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "env", f"--chdir={self.home}"]
        env = {"PYTHONPATH": str(self.home / "packages"), "HOME": str(self.home)}
        self.patronis[name] = self.start(name, [*user, PYTHON, "-m", "patroni", f"{name}.yml"], env)
        wait_until(f"{name} is the {role}", lambda: self.has_role(name, role), 2 * DEADLINE_S)

    def has_role(self, name: str, role: str) -> bool:
        return request("GET", f"{self.apis[name]}/{role}").status == 200

    def crash(self, name: str) -> None:
        """Kills a Patroni and its PostgreSQL, which is in another process group."""
        self.patronis.pop(name).kill()
        with contextlib.suppress(FileNotFoundError, psutil.NoSuchProcess):
            postmaster = psutil.Process(int((self.home / name / "postmaster.pid").read_text().split()[0]))
            for process in [postmaster, *postmaster.children()]:
                with contextlib.suppress(psutil.NoSuchProcess):
                    process.kill()

    def connect(self) -> psycopg.Connection[Any]:
        """Connects through the balancer."""
        user = block("register_service")["postgresql"]["authentication"]["superuser"]
        url = f"postgresql://{user['username']}:{user['password']}@{self.hosts[0]}:{self.port}/postgres?connect_timeout=5"
        return testkit.wait_until(
            "the route has a server", lambda: psycopg.connect(url, autocommit=True), 2 * DEADLINE_S, (psycopg.OperationalError,)
        )

    def keeps_its_primary_without(self, host: str) -> None:
        """Stops a node for longer than a session lasts. One connection must accept writes all the time."""
        with self.connect() as connection:
            self.nodes[host].kill()
            end = time.monotonic() + TTL_S + 10
            while time.monotonic() < end:
                connection.execute("insert into orders default values")
                assert self.has_role("pg-2", "replica")
                time.sleep(0.5)
            self.start_node(host)
            assert wait_until("the lock is held", lambda: self.get(host, "kv/service/pg/leader"))
            connection.execute("insert into orders default values")
            assert self.has_role("pg-2", "replica")


@pytest.fixture(scope="module")
def site(start: Callable[..., Process], work: Path) -> Iterator[Site]:
    with tempfile.TemporaryDirectory() as home:
        pip = [sys.executable, "-m", "pip", "--python", PYTHON, "install", "--quiet", "--target", f"{home}/packages"]
        subprocess.run([*pip, "--constraint", HERE / "requirements.txt", "patroni[consul,psycopg3]"], check=True, umask=0o022)
        shutil.chown(home, "postgres")
        site = Site(start, work, Path(home))
        try:
            site.install()
            followers = sorted(set(site.hosts) - {site.leader()})
            for name, host, role in zip(("pg-1", "pg-2"), followers, ("primary", "replica"), strict=True):
                site.configure_patroni(name, host)
                site.start_patroni(name, role)
            with site.connect() as connection:
                connection.execute("create table orders (id serial)")
            yield site
        finally:
            for name in list(site.patronis):
                site.crash(name)


def test_the_lock_outlives_the_registrys_leader(site: Site) -> None:
    """The key must not change at all, because Patroni's failsafe mode would hide a lost session."""
    before = site.get(site.node_of["pg-1"], "kv/service/pg/leader")
    site.keeps_its_primary_without(site.leader())
    assert site.get(site.node_of["pg-1"], "kv/service/pg/leader") == before


def test_the_primary_outlives_its_own_node(site: Site) -> None:
    site.keeps_its_primary_without(site.node_of["pg-1"])


def test_the_route_follows_a_failover_and_a_switchover(site: Site) -> None:
    state = "select host(inet_server_addr()), pg_is_in_recovery(), count(*) from orders"
    has_replayed = "select from pg_stat_replication where replay_lsn = pg_current_wal_lsn()"
    with site.connect() as connection:
        [(_, _, orders)] = connection.execute(state)
        wait_until("the replica has every order", lambda: connection.execute(has_replayed).rowcount)

    def await_primary(name: str) -> None:
        def is_routed() -> bool:
            with contextlib.suppress(psycopg.OperationalError), site.connect() as connection:
                return connection.execute(state).fetchone() == (site.node_of[name], False, orders)
            return False

        wait_until(f"the route leads to {name}, with every order", is_routed)

    site.crash("pg-1")
    await_primary("pg-2")
    site.start_patroni("pg-1", "replica")
    switchover = f"{site.apis['pg-2']}/switchover", {"leader": "pg-2", "candidate": "pg-1"}
    wait_until("Patroni switches over", lambda: request("POST", *switchover, timeout=DEADLINE_S).status == 200)
    await_primary("pg-1")


def test_the_primarys_host_is_drained_only_after_a_switchover(site: Site) -> None:
    host = site.node_of["pg-1"]
    wait_until("pg-2 is the replica", lambda: site.has_role("pg-2", "replica"), 2 * DEADLINE_S)
    with site.connect() as connection:
        refused = site.try_ctl("hosts", "drain", host)
        assert refused.returncode != 0 and "switchover" in refused.stdout + refused.stderr, refused
        connection.execute("insert into orders default values")

    switchover = f"{site.apis['pg-1']}/switchover", {"leader": "pg-1", "candidate": "pg-2"}
    wait_until("Patroni switches over", lambda: request("POST", *switchover, timeout=DEADLINE_S).status == 200)
    wait_until("the host is drained", lambda: site.try_ctl("hosts", "drain", host).returncode == 0, 2 * DEADLINE_S)
    site.crash("pg-1")
    site.nodes[host].kill()
    with site.connect() as connection:
        connection.execute("insert into orders default values")
