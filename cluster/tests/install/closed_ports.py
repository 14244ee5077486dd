"""Tests the firewall of one host that has a private and a public network. closed_ports_site.py has the slower cases.

Usage: closed_ports.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import json
import subprocess
import sys
import time
from pathlib import Path

from guide import Host, download
from machines import Site, eventually, run

# Listens on all addresses of both families.
PROGRAM = "--directory /srv -- python3 -m http.server --bind :: '$PORT'"

# Connects to one address at each port, and prints the results.
PROBE = """
import socket, sys
from concurrent.futures import ThreadPoolExecutor
def probe(port):
    try:
        socket.create_connection((sys.argv[1], int(port)), 0.9).close()
        return "open"
    except TimeoutError:
        return "dropped"
    except ConnectionRefusedError:
        return "refused"
print(*ThreadPoolExecutor(8).map(probe, sys.argv[2:]))
"""

# Opens a connection, and sends its request only when a line arrives.
LATE_REQUEST = """
import socket, sys
link = socket.create_connection((sys.argv[1], int(sys.argv[2])), 20)
print(flush=True)
input()
link.sendall(b"GET /health HTTP/1.0\\r\\n\\r\\n")
print(link.recv(12).decode())
"""

# Stands in for `nft`, and empties the table once, between a write of the firewall and its next read.
FLUSH_AFTER_WRITE = """#!/bin/sh
/usr/sbin/nft "$@" || exit
if [ "$1" = --file ] && [ ! -e /run/flux-firewall/flushed ]; then
    /usr/sbin/nft flush table inet flux
    touch /run/flux-firewall/flushed
fi
"""


def ipv4(number: int) -> str:
    return f"198.18.0.{number}"


def ipv6(number: int) -> str:
    return f"2001:db8::{number}"


class PublicNetwork:
    """A second bridge, on which each machine has public addresses of both families. The outsider has no other network."""

    def __init__(self, site: Site) -> None:
        self.site = site
        (site.work / "ssh").mkdir(parents=True, exist_ok=True)
        run("ip", "-n", site.switch, "link", "add", "bridge1", "up", "type", "bridge")
        self.outsider = site.namespace("outsider")
        self.plug(self.outsider, 100)

    def plug(self, namespace: str, number: int) -> None:
        link = [f"public{number}", "up", "master", "bridge1", "type", "veth", "peer", "eth1", "netns", namespace]
        run("ip", "-n", self.site.switch, "link", "add", *link)
        run("ip", "-n", namespace, "address", "add", f"{ipv4(number)}/24", "dev", "eth1")
        run("ip", "-n", namespace, "address", "add", f"{ipv6(number)}/64", "dev", "eth1", "nodad")
        run("ip", "-n", namespace, "link", "set", "eth1", "up")

    def host(self, number: int, packages: str, *programs: str) -> Host:
        """Boots a machine that has flux, and has the packages of `programs` in /mnt."""
        mounts = [f"--bind-ro={download(self.site, program)}:/mnt/{program}" for program in programs]
        host = Host(self.site, number, packages, "--capability=CAP_NET_ADMIN", *mounts)
        self.plug(host.namespace, number)
        host.run("dpkg --force-unsafe-io -i flux_*.deb; echo ok >/srv/health")
        return host


def install_package(host: Host, program: str) -> None:
    host.run(f"DEBIAN_FRONTEND=noninteractive apt-get install -y -o DPkg::Options::=--force-unsafe-io /mnt/{program}/*.deb")


def probe(namespace: str, address: str, *ports: int) -> set[str]:
    command = ["ip", "netns", "exec", namespace, sys.executable, "-c", PROBE, address, *ports]
    return set(run(*command, capture_output=True, text=True).stdout.split())


def expect(result: str, namespace: str, address: str, *ports: int) -> None:
    """Only `open` is awaited, because a busy machine can be late to accept. Another result must hold at once."""
    assert ports
    if result == "open":
        eventually(f"{namespace} reaches {address} at {ports}", lambda: probe(namespace, address, *ports) == {"open"}, 20)
    else:
        assert (found := probe(namespace, address, *ports)) == {result}, f"{namespace} finds {address} {found} at {ports}"


def ports_of(operator: Host, service: str, address: str | None = None) -> list[int]:
    instances = json.loads(operator.run(f"registryctl instances {service} -o json"))["instances"]
    return [instance["port"] for instance in instances if address in (None, instance["host"])]


def problems(host: Host) -> str:
    findings = json.loads(host.output("registryctl doctor -o json"))["findings"]
    return "\n".join(finding["message"] for finding in findings if finding["check"] == "host" and finding["severity"] == "problem")


def has_table(host: Host) -> bool:
    return "table inet flux" in host.run("nft list tables")


def nftables_arrives_late(host: Host, outsider: str, ports: list[int]) -> None:
    expect("open", outsider, ipv4(1), *ports)
    assert "nftables is not installed" in problems(host)
    install_package(host, "nftables")
    eventually("doctor finds no problem", lambda: not problems(host))


def only_the_public_is_dropped(site: Site, host: Host, outsider: str, ports: list[int]) -> None:
    for address in (ipv4(1), ipv6(1)):
        expect("dropped", outsider, address, *ports)
        expect("open", outsider, address, 80, 8000)
        expect("open", host.namespace, address, *ports)
    # A neighbour can send packets for the private address to the public interface.
    run("ip", "-n", outsider, "route", "add", "10.0.0.1", "via", ipv4(1))
    expect("dropped", outsider, "10.0.0.1", *ports)
    scraper = site.network("scraper", "10.0.0.90")
    for namespace, number in ((host.namespace, 1), (scraper, 90)):
        run("ip", "-n", namespace, "address", "add", f"100.64.0.{number}/24", "dev", "eth0")
        run("ip", "-n", namespace, "address", "add", f"fd00::{number}/64", "dev", "eth0", "nodad")
    for address in ("10.0.0.1", "100.64.0.1", "fd00::1"):
        expect("open", scraper, address, *ports)


def table_returns(host: Host, outsider: str, ports: list[int]) -> None:
    def await_rules() -> None:
        eventually("the rules return", lambda: "drop" in host.output("nft list table inet flux"), 10)

    for command in ("nft flush ruleset", "nft flush table inet flux"):
        host.run(command)
        await_rules()
    stand_in = host.root / "usr/local/sbin/nft"
    stand_in.touch(0o755)
    stand_in.write_text(FLUSH_AFTER_WRITE)
    host.run("nft flush ruleset")
    eventually("the new table is emptied", lambda: "flushed" in host.run("ls /run/flux-firewall"), 10)
    await_rules()
    stand_in.unlink()
    host.run("systemctl stop flux-firewall.service")
    expect("dropped", outsider, ipv4(1), *ports)
    host.run("systemctl start flux-firewall.service")
    expect("dropped", outsider, ipv4(1), *ports)


def admission_ends_without_cutting(host: Host, outsider: str, port: int) -> None:
    host.run("registryctl hosts firewall --allow 198.18.0.0/24,198.18.0.100")
    expect("dropped", outsider, ipv6(1), port)
    command = ["ip", "netns", "exec", outsider, sys.executable, "-c", LATE_REQUEST, ipv4(1), str(port)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
        assert client.stdout and client.stdout.readline()
        assert "would stay admitted" in host.output("registryctl hosts firewall --remove 198.18.0.100 2>&1")
        host.run("registryctl hosts firewall --remove 198.18.0.0/24,198.18.0.100")
        expect("dropped", outsider, ipv4(1), port)
        assert client.communicate("\n")[0].strip() == "HTTP/1.0 200"


def program_waits_for_the_firewall(host: Host, outsider: str) -> None:
    host.run("systemctl stop flux-run@db; systemctl kill -s STOP flux-firewall.service; systemctl start --no-block flux-run@db")
    # The queue of a listening socket is not visible without iproute2, but each waiting connection has a row.
    eventually("the supervisor asks", lambda: host.output("cat /proc/net/unix").count("/run/flux-firewall.socket") > 1)
    time.sleep(1)
    assert host.output("pgrep -u flux-run-db python3") == ""
    host.run("systemctl kill -s CONT flux-firewall.service")
    expect("open", host.namespace, ipv4(1), 5000)
    expect("dropped", outsider, ipv4(1), 5000)


def fixed_port_follows_its_service(host: Host, outsider: str) -> None:
    host.run("registryctl service set direct --internal")
    eventually("the port closes", lambda: probe(outsider, ipv4(1), 8000) == {"dropped"}, 20)
    host.run("systemctl stop flux-run@db; systemd-run python3 -m http.server 5000")
    expect("open", outsider, ipv4(1), 5000)


def other_programs_stay_open(host: Host, outsider: str) -> None:
    """The test's own server has port 5000, and nothing has port 443."""
    for port in (5000, 443):
        request = json.dumps({"starting": {"port": port, "service": "db", "is_private": True}, "running": []})
        (host.root / "srv/ask.py").write_text(
            "import socket\nlink = socket.socket(socket.AF_UNIX)\nlink.connect('/run/flux-firewall.socket')\n"
            f"link.sendall({request.encode()!r})\nlink.shutdown(socket.SHUT_WR)\nprint(link.recv(999).decode())\n"
        )
        assert json.loads(host.run("setpriv --reuid nobody python3 /srv/ask.py"))["warning"]
    expect("open", outsider, ipv4(1), 5000)
    expect("refused", outsider, ipv4(1), 443)


def main(base: str, work: str, packages: str) -> None:
    with Site(base, Path(work)) as site:
        public = PublicNetwork(site)
        host, outsider = public.host(1, packages, "nftables"), public.outsider
        host.run("registryctl init --address 10.0.0.1")
        for flags in ("web --route web.test", "db --internal --port 5000 --stop-first", "direct --port 8000 --stop-first"):
            host.run(f"registryctl install {flags} {PROGRAM}")
        ports = [*ports_of(host, "web"), 5000]
        nftables_arrives_late(host, outsider, ports)
        only_the_public_is_dropped(site, host, outsider, ports)
        table_returns(host, outsider, ports)
        admission_ends_without_cutting(host, outsider, ports[0])
        program_waits_for_the_firewall(host, outsider)
        fixed_port_follows_its_service(host, outsider)
        other_programs_stay_open(host, outsider)
        assert has_table(host)
        host.run("registryctl reset --yes")
        assert not has_table(host)
    print("closed_ports: passed")


if __name__ == "__main__":
    main(*sys.argv[1:4])
