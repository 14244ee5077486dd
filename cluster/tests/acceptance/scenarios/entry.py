"""Follows docs/guides/host-loss.md: the floating address, HAProxy in front of the hosts, and reboots."""

import contextlib
import itertools
import re
import socket
import time

from machines import eventually, run
from remote_hosts import FLOATING, holders
from scenarios.tutorial import follow
from visitors import RequestError, Visitor, visits
from world import GUIDE, Machine, World, domain, within

PAGE = GUIDE.with_name("host-loss.md")
TAKEOVER_S = 5


def visitor(world: World, address: str) -> Visitor:
    site = Visitor(world, "web")
    site.balancers = itertools.repeat(address)
    return site


def holder(hosts: list[Machine]) -> Machine:
    [found] = holders(hosts)
    return found


def connects(world: World) -> bool:
    with contextlib.suppress(OSError), world.tls.wrap_socket(socket.create_connection((FLOATING, 443), 0.3), server_hostname=domain("web")):
        return True
    return False


def float_address(world: World) -> None:
    follow(world, "Use a floating address", PAGE)


def start_haproxy(computer: Machine) -> None:
    [config] = re.findall(r"```text\n# haproxy.cfg\n(.*?)```", PAGE.read_text(), re.DOTALL)
    (computer.root / "etc/haproxy/haproxy.cfg").write_text(config)
    computer.run("systemctl start haproxy")


def holder_fails(world: World) -> None:
    """The second failure happens while the registry has no majority."""
    float_address(world)
    site, dead = visitor(world, FLOATING), holder(world.hosts)
    site.request()
    since = time.monotonic()
    dead.lose_power()
    within(TAKEOVER_S, "a power loss moves the address", lambda: connects(world), since)
    eventually("the site serves", site.page)

    crashed = holder([host for host in world.hosts if host is not dead])
    crashed.run("systemctl stop flux-registry; systemctl mask --runtime flux-balancer")
    since = time.monotonic()
    crashed.run("systemctl kill -s KILL flux-balancer")
    within(TAKEOVER_S, "a dead balancer moves the address, without a majority", lambda: connects(world), since)
    eventually("the site serves", site.page)
    [last] = [host for host in world.hosts if host not in (dead, crashed)]

    crashed.run("systemctl unmask --runtime flux-balancer; systemctl reset-failed; systemctl start flux-registry flux-balancer")
    # The network namespace has outlasted the machine, and has the address unless keepalived saw the link go down.
    run("ip", "-n", dead.namespace, "address", "flush", "dev", "eth0", "to", f"{FLOATING}/32")
    world.site.set_link(dead.address, "up")
    dead.boot()
    eventually("all hosts are back", lambda: world.computer.output("registryctl doctor >/dev/null && echo ok"), 180)
    assert holder(world.hosts) is last


def hosts_reboot_in_turn(world: World) -> None:
    float_address(world)
    computer = world.computer
    start_haproxy(computer)
    direct, proxied, cut = visitor(world, FLOATING), visitor(world, computer.address), []

    def visit_directly() -> None:
        """Only a connection that is open while the address moves may fail, and it is then reset."""
        try:
            direct.request()
        except RequestError as error:
            if not isinstance(error.__cause__, ConnectionResetError | BrokenPipeError):
                raise
            cut.append(error)

    with visits(visit_directly), visits(proxied.request):
        for host in world.hosts:
            print(computer.run(f"registryctl hosts drain {host.name}"))
            host.reboot()
            assert holder(world.hosts) is not host
            print(computer.run(f"registryctl hosts resume {host.name}"))
    print(f"{len(cut)} connections to the floating address were open when it moved: {cut}")
    # A visit starts every 100 ms, and the address moves at most once for each host.
    assert len(cut) <= 2 * len(world.hosts)
    computer.run("systemctl stop haproxy")


def doctor_counts_holders(world: World) -> None:
    float_address(world)
    computer, current = world.computer, holder(world.hosts)
    other = next(host for host in world.hosts if host is not current)
    assert f"{current.name} holds {FLOATING}" in computer.run("registryctl doctor", (0, 1))
    run("ip", "-n", other.namespace, "address", "add", f"{FLOATING}/32", "dev", "lo")
    within(30, "doctor names two holders", lambda: "several hosts hold" in computer.run("registryctl doctor", (0, 1)))
    run("ip", "-n", other.namespace, "address", "delete", f"{FLOATING}/32", "dev", "lo")
    for host in world.hosts:
        host.run("systemctl stop flux-float")
    within(30, "doctor misses a holder", lambda: "no host that the registry hears from" in computer.run("registryctl doctor", (0, 1)))

    computer.run(f"registryctl hosts float {FLOATING} --on all --on-takeover 'echo \"$FLOATING_ADDRESS\" >/root/taken'")
    assert eventually("the command runs", lambda: holder(world.hosts).output("cat /root/taken")) == FLOATING
    computer.run("registryctl hosts float --remove --on all")
    assert not connects(world)
