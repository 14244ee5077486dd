"""Tests the floating address on hosts that have a private network, and a public one for their visitors.

Usage: two_networks.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY

It checks times, so it needs the machine to itself.
"""

import contextlib
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

from floating_site import (
    INSTALL,
    await_finding,
    await_no_finding,
    holders,
    join,
    new_host,
    write_release,
)
from guide import Host, create_ssh_key
from hosts import SITE
from machines import Site, eventually, run, stop

ADDRESS = "198.18.0.200"
FLOAT = f"registryctl hosts float {ADDRESS} --on all"
# keepalived misses three advertisements in less time, and the guard has acted.
CUT_S = 12

# Starts ten requests a second, each on a new connection and a quarter of them POSTs, until its input closes. Prints each result.
VISITOR = f"""
import http.client, os, select, sys, threading
def send(method):
    try:
        link = http.client.HTTPConnection("{ADDRESS}", timeout=0.9)
        link.connect()
        link.sock.settimeout(20)
        link.request(method, "/", "order" if method == "POST" else None, {{"Host": "{SITE}"}})
        result = link.getresponse().status
    except (OSError, http.client.HTTPException) as error:
        result = type(error).__name__
    os.write(1, f"{{result}}\\n".encode())
for method in ["GET", "GET", "GET", "POST"] * 1500:
    if select.select([sys.stdin], [], [], 0.1)[0]:
        break
    threading.Thread(target=send, args=[method]).start()
"""


class Networks:
    """The hosts, and a visitor that has only the public network. A host has the private one on eth0, and the public one on eth1."""

    def __init__(self, site: Site, packages: str) -> None:
        self.site, self.packages, self.hosts = site, packages, []
        run("ip", "-n", site.switch, "link", "add", "bridge1", "up", "type", "bridge")
        self.visitor = site.namespace("visitor")
        self.plug(self.visitor, 100)
        self.first = self.boot(1)
        self.first.run("registryctl init --address 10.0.0.1")
        write_release(self.first, "v1")
        self.first.run(INSTALL)

    def plug(self, namespace: str, number: int) -> None:
        run("ip", "-n", self.site.switch, "link", "add", f"public{number}", "up", "master", "bridge1", "type", "veth", "peer", "eth1", "netns", namespace)
        run("ip", "-n", namespace, "address", "add", f"198.18.0.{number}/24", "dev", "eth1")
        run("ip", "-n", namespace, "link", "set", "eth1", "up")

    def boot(self, number: int) -> Host:
        host = new_host(self.site, number, self.packages)
        self.plug(host.namespace, number)
        self.hosts.append(host)
        return host

    def add(self, *numbers: int) -> None:
        for number in numbers:
            join(self.first, self.boot(number))
        self.first.run(INSTALL)

    def holder(self) -> Host:
        [found] = holders(self.hosts, ADDRESS)
        return found

    def standby(self) -> Host:
        """Returns the one that keepalived would prefer."""
        return next(host for host in self.hosts if host is not self.holder())

    def get(self, address: str = ADDRESS) -> str:
        curl = ["curl", "-sf", "--noproxy", "*", "-m", "0.5", "-H", f"Host: {SITE}", f"http://{address}/"]
        return subprocess.run(["ip", "netns", "exec", self.visitor, *curl], capture_output=True, text=True, check=False).stdout

    @contextlib.contextmanager
    def cut(self, host: Host, network: str) -> Iterator[None]:
        """Takes the host's port out of the bridge, so that the host keeps its carrier."""
        number = host.address.split(".")[-1]
        port, bridge = {"private": (f"port{number}", "bridge0"), "public": (f"public{number}", "bridge1")}[network]
        run("ip", "-n", self.site.switch, "link", "set", port, "nomaster")
        yield
        run("ip", "-n", self.site.switch, "link", "set", port, "master", bridge)

    @contextlib.contextmanager
    def no_request_fails(self, case: str) -> Iterator[None]:
        """The address must also stay with its holder alone."""
        holder = self.holder()
        command = ["ip", "netns", "exec", self.visitor, sys.executable, "-c", VISITOR]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as visitor, repeated(
            lambda: [host.name for host in holders(self.hosts, ADDRESS)]
        ) as seen:
            yield
            results = Counter(visitor.communicate()[0].split())
        print(f"{case}: {dict(results)}")
        assert set(results) == {"200"}, case
        assert {tuple(names) for names in seen} == {(holder.name,)}, f"{case}: {Counter(map(tuple, seen))}"


@contextlib.contextmanager
def repeated(action: Callable[[], object], seconds: float = 0.1) -> Iterator[list]:
    """Repeats `action` during the block, and collects its results."""
    results, is_done = [], threading.Event()

    def repeat() -> None:
        while not is_done.wait(seconds):
            results.append(action())

    thread = threading.Thread(target=repeat, daemon=True)
    thread.start()
    try:
        yield results
    finally:
        is_done.set()
        thread.join()


def within(seconds: float, what: str, condition: Callable[[], object]) -> None:
    since = time.monotonic()
    eventually(what, condition, seconds)
    elapsed = time.monotonic() - since
    print(f"{what}: after {elapsed:.1f} s")
    assert elapsed <= seconds, what


def assert_vrrp_on(interface: str, hosts: list[Host]) -> None:
    for host in hosts:
        host.run(f"grep -x '    interface {interface}' /etc/flux/float/keepalived.conf")


def hosts_join(networks: Networks) -> None:
    first = networks.first
    first.run(FLOAT)
    eventually("the site serves", networks.get)
    with networks.no_request_fails("the only balancer restarts"):
        first.run("systemctl restart flux-balancer")
        time.sleep(3)
    with networks.no_request_fails("two balancers join"):
        networks.add(2, 3)
        first.run(FLOAT)
    assert_vrrp_on("eth1", networks.hosts)
    # The timer would tell each standby of the other within a minute.
    for host in networks.hosts:
        host.run("systemctl start flux-refresh")


def standby_loses_a_network(networks: Networks) -> None:
    for network in ("private", "public"):
        with networks.no_request_fails(f"a standby loses the {network} network"):
            with networks.cut(networks.standby(), network):
                time.sleep(CUT_S)
            await_no_finding(networks.first)


def holder_loses_a_network(networks: Networks) -> None:
    for network, seconds in (("public", 10), ("private", 30)):
        holder = networks.holder()

        def is_replaced(holder: Host = holder) -> bool:
            found = holders(networks.hosts, ADDRESS)
            return len(found) == 1 and found != [holder] and bool(networks.get())

        with networks.cut(holder, network):
            within(seconds, f"another host serves when the holder has lost the {network} network", is_replaced)
        with networks.no_request_fails(f"the {network} network of the former holder returns"):
            await_no_finding(networks.first)


def firewall_drops_the_checks(networks: Networks) -> None:
    """The hosts then know nothing of each other but VRRP."""

    def firewall(verb: str) -> None:
        for host in networks.hosts:
            for peers in ("10.0.0.0/29", "198.18.0.0/29"):
                run("ip", "netns", "exec", host.namespace, "iptables", verb, "INPUT", "-s", peers, "-p", "tcp", "--dport", "80", "-j", "DROP")

    firewall("-A")
    assert "reaches too few of the other hosts at port 80" in networks.standby().run(f"registryctl hosts float {ADDRESS} 2>&1")
    holder = networks.holder()
    holder.run("systemctl stop --no-block flux-balancer.socket flux-balancer")
    within(10, "another host serves when the holder's balancer has stopped", lambda: holders([holder], ADDRESS) == [] and networks.get())
    holder.run("systemctl start flux-balancer")
    firewall("-D")


def doctor_names_a_fault(networks: Networks) -> None:
    standby = networks.standby()
    number = standby.address.split(".")[-1]
    # A refresh would repair the fault. Starting the unit waits for one that is running.
    standby.run("systemctl stop flux-refresh.timer; systemctl start flux-refresh")
    # Without its source address keepalived is in FAULT, although the host still reaches the others.
    standby.run(f"ip address delete 198.18.0.{number}/24 dev eth1; ip address add 198.18.0.5{number}/24 dev eth1")
    standby.run("systemctl restart flux-float")
    await_finding(networks.first, f"{standby.name} cannot take the floating address {ADDRESS}: keepalived is in the state FAULT")
    standby.run(f"ip address flush dev eth1; ip address add 198.18.0.{number}/24 dev eth1; systemctl start flux-refresh.timer")


def firewall_keeps_vrrp_private(networks: Networks) -> None:
    first = networks.first
    first.run("registryctl hosts float --remove --on all")
    firewall = ["ip", "netns", "exec", networks.hosts[-1].namespace, "iptables"]
    rule = ["INPUT", "-i", "eth1", "-p", "112", "-j", "DROP"]
    run(*firewall, "-A", *rule)
    assert "VRRP stays on the cluster's network" in first.run(f"{FLOAT} 2>&1")
    assert_vrrp_on("eth0", networks.hosts)
    eventually("the site serves", networks.get)
    run(*firewall, "-D", *rule)
    with networks.no_request_fails("VRRP moves to the public network"):
        first.run(FLOAT)
    assert_vrrp_on("eth1", networks.hosts)


def addresses_come_late(networks: Networks) -> None:
    for host in networks.hosts:
        stop(host.machine)
        for interface in ("eth0", "eth1"):
            run("ip", "-n", host.namespace, "-4", "address", "flush", "dev", interface)
    for host in networks.hosts:
        host.boot()
    time.sleep(15)
    for host in networks.hosts:
        run("ip", "-n", host.namespace, "address", "add", f"{host.address}/24", "dev", "eth0")
        run("ip", "-n", host.namespace, "address", "add", f"198.18.0.{host.address.split('.')[-1]}/24", "dev", "eth1")
    within(60, "the site serves after a boot with late addresses", networks.get)


def replaced_host_rolls_back(networks: Networks) -> None:
    first, lost = networks.first, networks.hosts.pop()
    write_release(first, "v2")
    first.run("registryctl deploy web v2 --upload v2 --steps 100 --hold 1s")
    lost.lose_power()
    run("ip", "-n", lost.namespace, "link", "set", "eth1", "down")
    eventually("the host is removed", lambda: first.output(f"registryctl hosts remove {lost.name} >/dev/null && echo done"))
    networks.add(4)
    first.run(FLOAT)
    first.run("registryctl rollback web")
    for host in networks.hosts:
        assert host.run("readlink /proc/$(pgrep -x server)/cwd") == "/srv/web/v1"
    assert networks.get() == "v1"


def main(base: str, work: str, packages: str) -> None:
    create_ssh_key(Path(work))
    with Site(base, work) as site:
        networks = Networks(site, packages)
        for step in (
            hosts_join,
            standby_loses_a_network,
            holder_loses_a_network,
            firewall_drops_the_checks,
            doctor_names_a_fault,
            firewall_keeps_vrrp_private,
            addresses_come_late,
            replaced_host_rolls_back,
        ):
            step(networks)
            await_no_finding(networks.first)
    print("two_networks: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
