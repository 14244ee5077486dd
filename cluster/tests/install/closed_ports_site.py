"""Tests the firewalls of hosts that have only public addresses, beside ufw and Docker, with IPv4 and with IPv6.

Usage: closed_ports_site.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY [RELEASED_PACKAGE_DIRECTORY]

With the packages of release 0.1.6, it tests only the upgrade from those.
"""

import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from closed_ports import (
    PROGRAM,
    PublicNetwork,
    expect,
    has_table,
    install_package,
    ipv4,
    ipv6,
    ports_of,
    probe,
    problems,
)
from engine import Engine
from floating_site import join
from guide import GUIDE, HOSTS, Host, steps, under_load
from hosts import failure, invitation_in
from machines import Site, eventually, run, stop
from state import pack

BOX = "--route box.test --uses pay --image localhost/box --container-port 8000 -- -- /bin/busybox httpd -f -p 8000"


def public_host(public: PublicNetwork, number: int, packages: str, *programs: str) -> Host:
    host = public.host(number, packages, "nftables", *programs)
    run("ip", "-n", host.namespace, "address", "flush", "dev", "eth0")
    for program in ("nftables", *programs):
        install_package(host, program)
    return host


def start_docker(site: Site, host: Host) -> Engine:
    shutil.copy("/usr/bin/docker", host.root / "usr/bin")
    engine = site.enter_context(Engine(site, host))
    engine.start()
    (host.root / "root/image/bin").mkdir(parents=True)
    shutil.copy(shutil.which("busybox"), host.root / "root/image/bin")
    host.run("echo ok >image/health; tar -cC image . | docker import - localhost/box")
    return engine


def install_redis(host: Host) -> None:
    """Follows the guide, with this system's Redis."""
    pack(host.root / "root/redis.tar", ["/usr/bin/redis-server"])
    host.run("tar -xf redis.tar -C / --skip-old-files --keep-directory-symlink")
    # The machine keeps its own cache of the loader, which lacks this system's further library directories.
    host.run("ldconfig $(tar -tf redis.tar | grep '/lib[^/]*[.]so' | xargs dirname | sort -u | sed 's,^,/,')")
    host.run(re.search(r"(?m)^registryctl install redis .*", GUIDE.with_name("call.md").read_text())[0])


def serves(host: Host, name: str) -> bool:
    return host.output(f"curl -fs -m 5 -H 'Host: {name}.test' http://127.0.0.1/health") == "ok"


def public_cluster(site: Site, packages: str, address: Callable[[int], str]) -> None:
    public = PublicNetwork(site)
    first, second = public_host(public, 1, packages, "ufw"), public_host(public, 2, packages)
    # ufw admits everyone to the ports of copies, so only flux can drop the outsider.
    first.run("ufw logging off; ufw --force enable; ufw allow 80,5000,7091,8081,9091,32768:60999/tcp")
    first.run(steps("a host with Docker", page=HOSTS)[0][1])
    engine = start_docker(site, first)
    first.run(f"registryctl init --address {address(1)}")
    first.run(f"registryctl install web --route web.test {PROGRAM}")
    first.run(f"registryctl install db --internal --port 5000 --stop-first {PROGRAM}")
    first.run(f"registryctl install box {BOX}")
    install_redis(first)

    def ports() -> list[int]:
        return [port for service in ("web", "db", "box", "redis") for port in ports_of(first, service)]

    def check() -> None:
        present = ports()
        assert len(present) == 4, present
        expect("open", second.namespace, address(1), *present)
        for either in (ipv4(1), ipv6(1)):
            expect("dropped", public.outsider, either, *present)
            expect("open", public.outsider, either, 80)
        for name in ("web", "box"):
            eventually(f"the other host serves {name}", lambda name=name: serves(second, name))
        call = "docker exec $(docker ps --quiet) /bin/busybox sh -c '/bin/busybox timeout 5 /bin/busybox wget -qO- {}/health'"
        eventually("the container calls a service of the other host", lambda: first.output(call.format("$PAY_URL")) == "ok")
        if address is ipv4:
            assert first.output(call.format(f"http://{ipv4(1)}:5000")) == "ok"
        assert not problems(first)

    expect("dropped", second.namespace, address(1), *ports())
    second.run(f"registryctl join --address {address(2)} {invitation_in(first.run('registryctl invite'))}")
    assert serves(second, "web") and serves(second, "box"), "the new host serves as soon as its join returns"
    second.run(f"registryctl install pay --internal --port 5000 --stop-first {PROGRAM}")
    check()
    if address is ipv6:
        return

    first.run("ufw reload; registryctl restart box --hold 0s")
    check()

    first.shut_down()
    engine.stop()
    # The network namespace outlives the machine.
    run("ip", "netns", "exec", first.namespace, "nft", "flush", "ruleset")
    second.shut_down()
    run("ip", "netns", "exec", second.namespace, "nft", "flush", "ruleset")
    second.boot()
    # The registry is down, so the host admits the other one from memory.
    expect("open", first.namespace, address(2), 5000)
    expect("dropped", public.outsider, address(2), 5000)
    first.boot()
    first.run("ln -sf /var/lib/docker.sock /run/docker.sock")
    engine.start()
    eventually("the services return", lambda: serves(second, "box") and serves(second, "web") and len(ports()) == 4, 180)
    assert "Status: active" in first.run("ufw status")
    check()

    change_address(first, second)
    second.run("dpkg --remove flux")
    assert not has_table(second)
    first.run("registryctl hosts remove host-2")
    eventually("a removed host is dropped", lambda: probe(second.namespace, address(1), 5000) == {"dropped"}, 20)


def change_address(first: Host, second: Host) -> None:
    """The second host keeps connecting from its old address for as long as it has that."""
    run("ip", "netns", "exec", second.namespace, "sysctl", "-qw", "net.ipv4.conf.eth1.promote_secondaries=1")
    run("ip", "-n", second.namespace, "address", "add", f"{ipv4(22)}/24", "dev", "eth1")
    (second.root / "root/admin.token").write_text(first.run("registryctl token create mover --grant admin"))
    command = f"registryctl hosts address {ipv4(22)} --admin-token-file admin.token"
    assert f"`registryctl hosts firewall --allow {ipv4(2)} --on all`" in failure(second, command)
    for host in (first, second):
        host.run(f"registryctl hosts firewall --allow {ipv4(2)}")
    second.run(command)
    eventually("the moved host serves", lambda: serves(second, "web"))
    run("ip", "-n", second.namespace, "address", "delete", f"{ipv4(2)}/24", "dev", "eth1")
    first.run(f"registryctl hosts firewall --remove {ipv4(2)}")
    expect("open", second.namespace, ipv4(1), *ports_of(first, "web"))


def upgrade(site: Site, packages: str, released: str) -> None:
    public = PublicNetwork(site)
    first, second = hosts = [public_host(public, number, released) for number in (1, 2)]
    start_docker(site, first)
    first.run(f"registryctl init --address {ipv4(1)}")
    join(first, second)
    first.run(f"registryctl install web --route web.test {PROGRAM}")
    first.run(f"registryctl install pay --internal --port 5000 --stop-first {PROGRAM}")
    first.run(f"registryctl install direct --port 8000 --stop-first {PROGRAM}")
    first.run(f"registryctl install box {BOX}")
    ports = [port for service in ("web", "pay", "box") for port in ports_of(first, service)]
    expect("open", public.outsider, ipv4(1), *ports)
    for host in hosts:
        shutil.copy(next(Path(packages).glob("flux_*.deb")), host.root / "root/next.deb")
        host.run("dpkg --force-unsafe-io -i next.deb")
    assert "flux-firewall.service does not run" in problems(first)

    caller = site.namespace("caller")
    public.plug(caller, 101)
    calls = f"for i in $(seq 600); do curl -s --noproxy '*' -o /dev/null http://{ipv4(1)}:{ports[-1]}/health; sleep 1; done"
    site.callback(stop, subprocess.Popen(["ip", "netns", "exec", caller, "sh", "-c", calls]))
    node = first.unit("flux-registry", "MainPID")
    [remedy] = re.findall(r"`(registryctl hosts firewall .*?)`", failure(first, "registryctl upgrade"))
    assert remedy.endswith(f"--allow {ipv4(101)}") and first.unit("flux-registry", "MainPID") == node
    first.run(remedy)

    def upgrade_hosts() -> None:
        # The first run upgrades only the node, and the second finds all nodes upgraded.
        for host in (first, second, first):
            print(host.run("registryctl upgrade 2>&1"))

    under_load(second, "-H 'Host: box.test' http://127.0.0.1/health", upgrade_hosts)
    assert ports == [port for service in ("web", "pay", "box") for port in ports_of(first, service)], "the copies kept running"
    expect("dropped", public.outsider, ipv4(1), *ports)
    expect("open", public.outsider, ipv4(1), 80, 8000)
    for namespace in (second.namespace, caller):
        expect("open", namespace, ipv4(1), *ports)
    assert not problems(first)


def main(base: str, work: str, packages: str, released: str | None = None) -> None:
    subprocess.run([GUIDE.parents[2] / ".ci/need", "/usr/sbin/nft:nftables"], check=True)
    if released:
        with Site(base, work) as site:
            upgrade(site, packages, released)
    else:
        for address in (ipv4, ipv6):
            with Site(base, Path(work) / address.__name__) as site:
                public_cluster(site, packages, address)
            print(f"{address.__name__}: passed")
    print("closed_ports_site: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
