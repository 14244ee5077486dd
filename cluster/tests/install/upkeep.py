"""Monitors, moves, resets and recovers hosts from `init` and `join` under traffic. Each command is killed and repeated.

Usage: upkeep.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import json
import re
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from guide import GUIDE, Host, under_load
from hosts import SERVER, SITE, failure, invitation_in, nodes, script
from kills import kill_at
from machines import Site, eventually, run

INSTALL = f"registryctl install web --route {SITE} --env KEY=kept --version v1 -- /srv/server"


def url(number: int, name: str = SITE) -> str:
    return f"-H 'Host: {name}' http://10.0.0.{number}/"


def block(guide: str, command: str) -> str:
    """Returns the guide's script that has `command`."""
    return next(text for text in re.findall(r"```sh\n(.*?)```", GUIDE.with_name(guide).read_text(), re.DOTALL) if command in text)


def kill_and_repeat(host: Host, command: str, *failpoints: str) -> None:
    for failpoint in failpoints:
        kill_at(host, failpoint, command)
    print(host.run(command + " 2>&1"))


def address(host: Host, verb: str, number: int) -> None:
    run("ip", "netns", "exec", host.namespace, "sh", "-c", "echo 1 >/proc/sys/net/ipv4/conf/eth0/promote_secondaries")
    run("ip", "-n", host.namespace, "address", verb, f"10.0.0.{number}/24", "dev", "eth0")


class Cluster:
    """Three nodes and a host without one, which all run `web`. Each step starts from the result of the previous one."""

    def __init__(self, site: Site, packages: str) -> None:
        self.site = site
        self.a, self.b, self.c, self.d = self.hosts = [Host(site, number, packages) for number in (1, 2, 3, 4)]
        for host in self.hosts:
            (host.root / "srv/server").write_text(SERVER.replace("VERSION", "v1").replace("STATUS", "200"))
            host.run("chmod 755 /srv/server; " + script("every host", "apt-get"))
        self.b.run(f"registryctl init; {INSTALL}")
        for host in (self.a, self.c, self.d):
            self.join(host)

    def join(self, host: Host) -> None:
        host.run(f"registryctl join {invitation_in(self.b.run('registryctl invite'))}; {INSTALL}")

    def await_health(self, *numbers: int) -> None:
        """Waits until `web` runs at exactly these addresses, each serves it, and `doctor` finds no problem."""

        def listed(command: str, key: str) -> list[int]:
            rows = json.loads(self.b.run(f"registryctl {command} -o json"))[command.split()[0]]
            return sorted(int(row[key].split(".")[-1]) for row in rows)

        assert listed("hosts", "address") == sorted(numbers)
        eventually("each host has one copy", lambda: listed("instances web", "host") == sorted(numbers))
        eventually("each host serves", lambda: all(self.b.output(f"curl -s -m 10 {url(number)}") == "v1" for number in numbers))
        healthy = re.compile(rf"{len(numbers)} balancers connected.*\n0 problems", re.DOTALL)
        eventually("doctor finds no problem", lambda: healthy.search(self.b.output("registryctl doctor")), 90)

    def scrape(self) -> None:
        host = self.b
        shutil.copy("/usr/bin/prometheus", host.root / "usr/bin")
        host.run("useradd --system prometheus; mkdir /etc/prometheus; echo 'global: {}' >/etc/prometheus/prometheus.yml")
        host.run(block("monitor.md", "registryctl prometheus").splitlines()[2])
        host.run("systemd-run -u prometheus --uid prometheus prometheus --config.file /etc/prometheus/prometheus.yml --storage.tsdb.path /tmp/tsdb")
        api = "curl -s http://127.0.0.1:9090/api/v1"
        eventually("three nodes and four balancers are scraped", lambda: host.output(f"{api}/targets").count('"health":"up"') == 7)
        assert "BalancerDown" in host.run(f"{api}/rules")
        host.run("systemctl stop prometheus")

    def follow_the_guides(self) -> None:
        host = self.a
        for guide, command in (("troubleshoot.md", "doctor"), ("secure.md", "create operator"), ("secure.md", "curl"), ("secure.md", "revoke")):
            host.run(block(guide, command).replace("curl ", "curl -fsS "))
        edit = "sed -i '1a accessLog: /var/log/flux-balancer/access.log'"
        failure(host, f"({block('run-balancer.md', 'editor').replace('editor', edit)})")
        eventually("the log names the key", lambda: "need a restart: accessLog" in host.output("journalctl -u flux-balancer"))
        old = host.unit("flux-balancer", "MainPID")
        host.run(block("run-balancer.md", "USR2"))
        eventually("the balancer is replaced", lambda: host.unit("flux-balancer", "MainPID") != old)
        host.run("registryctl hosts refresh; systemctl reload flux-balancer flux-registry")

        host.run("printf 'consul: 0.0.0.0:8500\\ntlsNames: [registry.internal]\\n' >>/etc/flux/registry-node.yaml")
        failure(host, "systemctl reload flux-registry")
        host.run("systemctl restart flux-registry")
        curl = 'curl -fsS --retry 5 --cacert /etc/flux/ca.pem --oauth2-bearer "$(cat operator.token)" --connect-to ::10.0.0.1:'
        assert "web" in host.run(f"{curl} https://registry.internal:8500/v1/catalog/services")

    def move_an_only_copy(self) -> None:
        command = "registryctl hosts address 10.0.0.33"
        assert "not an address of this host" in failure(self.c, command)
        self.c.run("registryctl install single --route single.example.com --version v1 -- /srv/server")

        def move() -> None:
            address(self.c, "add", 33)
            kill_and_repeat(self.c, command, "address-published", "address-written", "address-recorded")
            address(self.c, "delete", 3)
            self.await_health(1, 2, 33, 4)

        under_load(self.b, url(2, "single.example.com"), move)
        self.c.run("registryctl uninstall single; registryctl service set single --route none")

    def move_every_host(self) -> None:
        shutil.copy(self.a.root / "root/operator.token", self.d.root / "root")
        for host, old, new in zip(self.hosts, (1, 2, 33, 4), (11, 12, 13, 14), strict=True):
            address(host, "delete", old)
            address(host, "add", new)
        assert "registryctl hosts address IP" in self.a.run("registryctl doctor --timeout-s 1 || true")

        def move(host: Host, number: int) -> str:
            token = "--admin-token-file operator.token" if host is self.d else ""
            return host.run(f"registryctl hosts address 10.0.0.{number} --nodes 10.0.0.11,10.0.0.12,10.0.0.13 {token} 2>&1")

        with ThreadPoolExecutor() as pool:
            print(*pool.map(move, self.hosts, (11, 12, 13, 14)), sep="\n")
        assert not any(host.output("grep peerOverride /etc/flux/registry-node.yaml") for host in self.hosts)
        self.await_health(11, 12, 13, 14)

    def reset_a_host(self) -> None:
        def reset() -> None:
            kill_and_repeat(self.a, "registryctl reset --yes", "reset-stopped", "reset-left", "reset-deleted")
            assert self.a.output("systemctl list-units --plain --no-legend --state=active,activating,failed 'flux-*'") == ""
            assert "kept" in self.a.run("cat /etc/flux/variables/web.env")
            self.await_health(12, 13, 14)
            self.join(self.a)

        under_load(self.b, url(12), reset)

    def replace_a_wiped_node(self) -> None:
        self.c.run("systemctl stop flux-registry; rm -r /var/lib/flux-registry/data")
        assert "no majority" in failure(self.a, "registryctl reset --yes")
        assert self.a.unit("flux-run@web", "ActiveState") == "active"
        failure(self.c, "systemctl start flux-registry")
        remedy = "registryctl hosts remove host-3"
        assert remedy in failure(self.b, "registryctl doctor")
        assert remedy in self.c.run("journalctl -u flux-registry")
        self.b.run(remedy)
        self.join(self.c)
        self.await_health(11, 12, 13, 14)

    def lose_two_nodes(self) -> None:
        assert "working majority" in failure(self.b, "registryctl recover --yes")
        for port in ("10.0.0.1", "10.0.0.3"):
            self.site.set_link(port, "down")
        eventually("doctor names the command", lambda: "registryctl recover" in self.b.output("registryctl doctor"))

        def recover() -> None:
            assert "not confirmed" in failure(self.b, "echo n | script -qec 'registryctl recover' /dev/null")
            assert self.b.unit("flux-registry", "ActiveState") == "active"
            kill_and_repeat(self.b, "registryctl recover --yes", "recover-confirmed", "recover-rewritten", "recover-elected")
            self.await_health(12, 14)
            self.b.run("registryctl restart web --hold 1s")

        under_load(self.d, url(14), recover)

    def move_the_only_node(self) -> None:
        address(self.b, "add", 2)
        command = "registryctl hosts address --nodes 10.0.0.2"
        self.b.run("registryctl install wiki --route wiki.example.com --version v1 -- /srv/server")

        def move() -> None:
            assert command in self.b.run("registryctl hosts address 10.0.0.2 2>&1")
            self.d.run(command)

        under_load(self.b, url(2, "wiki.example.com"), move)
        # The visitor runs on this host and connects from the old address, so its open request would never end.
        address(self.b, "delete", 12)
        under_load(self.b, url(2, "wiki.example.com"), lambda: self.await_health(2, 14))

    def grow_again(self) -> None:
        def grow() -> None:
            for host, port in ((self.a, "10.0.0.1"), (self.c, "10.0.0.3")):
                host.run("echo y | script -qec 'registryctl reset --force' /dev/null")
                self.site.set_link(port, "up")
                self.join(host)
            eventually("three nodes vote", lambda: list(nodes(self.b).values()).count("voter") == 3)
            self.await_health(11, 2, 13, 14)

        under_load(self.b, url(2), grow)


def main(base: str, work: str, packages: str) -> None:
    (Path(work) / "ssh").mkdir(parents=True)
    with Site(base, Path(work)) as site:
        cluster = Cluster(site, packages)
        cluster.scrape()
        cluster.follow_the_guides()
        cluster.move_an_only_copy()
        cluster.move_every_host()
        cluster.reset_a_host()
        cluster.replace_a_wiped_node()
        cluster.lose_two_nodes()
        cluster.move_the_only_node()
        cluster.grow_again()
    print("install: upkeep passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
