"""Upgrades four hosts from the package of the previous release under traffic, and then from this one. `run.sh --upgrade-from` starts it.

Usage: upgrade.py SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY OLD_PACKAGE_DIRECTORY
"""

import contextlib
import functools
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

from applications import express_release
from engine import Engine
from hosts import AUTHORITY, invitation_in
from images import Images
from kills import kill_at
from machines import Site, eventually
from scenarios import containers
from visitors import Visitor, visits
from world import Machine, World, domain, in_parallel

INSTALL = "DEBIAN_FRONTEND=noninteractive apt-get install -y --reinstall ./flux_*.deb"
# The hosts that run each service. The last has no node, and may run only its own service.
SERVICES = {"api": (0, 1, 2), "solo": (0,), "edge": (3,)}
# The program reads a file that only its first start writes.
DATA = """
const fs = require("node:fs");
if (!fs.existsSync("data")) fs.writeFileSync("data", require("node:crypto").randomUUID(), { mode: 0o600 });
app.get("/data", (request, response) => response.end(fs.readFileSync("data")));
"""


def all_hosts(world: World) -> list[Machine]:
    return [*world.hosts, world.storage]


def processes(host: Machine) -> list[str]:
    return sorted(host.run("systemctl show --value -p MainPID flux-registry flux-balancer 'flux-run@*'").split())


def old_processes(host: Machine) -> list[str]:
    return host.output("find /proc/[0-9]*/exe -lname '/usr/bin/* (deleted)'").split()


def install_package(host: Machine) -> None:
    """The package restarts nothing and keeps the settings."""
    settings = "grep -shvE '^(serviceRegistryURL|join):' /etc/flux/balancer.yaml /etc/flux/registry-node.yaml"
    before = processes(host), host.run(settings)
    host.run(INSTALL)
    assert (processes(host), host.run(settings)) == before
    assert old_processes(host)


def updates_unedited_files(world: World, packages: str) -> None:
    """On a host without `init` or `join`, the package treats its files as dpkg would, but never asks."""
    host, [package] = Machine(world.site, 4, world.packages), Path(packages).glob("flux_*.deb")
    shutil.copy(package, host.root / "root/old.deb")
    host.run(f"""
        apt-get install -y ./old.deb
        echo '# Mine.' >>/etc/flux/registry-node.yaml
        {INSTALL}
        cmp /etc/flux/balancer.yaml /usr/share/flux/etc/balancer.yaml
        echo '# Earlier.' | tee -a /etc/flux/client.env /usr/share/flux/etc/client.env
        {INSTALL}
        cmp /etc/flux/client.env /usr/share/flux/etc/client.env
        grep Mine /etc/flux/registry-node.yaml
        apt-get purge -y flux
        test ! -e /etc/flux/balancer.yaml
    """)


def create_old_site(world: World, packages: str) -> None:
    [package] = Path(packages).glob("flux_*.deb")
    for host in all_hosts(world):
        shutil.copy(package, host.root / "root/old.deb")
        shutil.copy(world.internet.files / "ca.pem", host.root / "root")
        host.run("apt-get install -y ./old.deb")
    first, *others = world.hosts
    acme = f"--acme-email ops@example.com --acme-directory https://{AUTHORITY}:14000/dir --acme-ca-file ca.pem"
    invitation = invitation_in(first.run(f"registryctl init --address {first.address} {acme}"))
    for host in others:
        host.run(f"registryctl join {invitation}")
    world.storage.run(f"registryctl join {invitation_in(first.output('registryctl invite --roles services --service edge'))}")
    for service, numbers in SERVICES.items():
        hosts = [all_hosts(world)[number] for number in numbers]
        world.add_name(service)
        express_release(hosts, service, "v1", DATA)
        flags = f"--route {domain(service)} --version v1 --health-path /"
        for host in hosts:
            host.run(f"registryctl install {service} {flags} -- node '/srv/{service}/{{version}}/bin/www'")
        Visitor(world, service).await_version("v1")
        first.run(f"registryctl service set {service} --min-ready 1")


def upgrade_at_once(hosts: list[Machine]) -> str:
    in_parallel(install_package, hosts)
    return run_upgrade(hosts)


def run_upgrade(hosts: list[Machine]) -> str:
    output = "\n".join(in_parallel(lambda host: host.run("registryctl upgrade 2>&1"), hosts))
    print(output)
    return output


def check_turns(world: World, unit: str) -> None:
    # The machines share a clock.
    keys = ("ActiveExitTimestampMonotonic", "ActiveEnterTimestampMonotonic")
    outages = sorted([int(host.unit(unit, key)) for key in keys] for host in world.hosts)
    times = [time for outage in outages for time in outage]
    assert times[0] > 0 and times == sorted(times), f"{unit} was down on two hosts at once: {outages}"


def programs(world: World) -> list[str]:
    return [host.run("pgrep -x 'node|sleep'") for host in all_hosts(world)]


def clients(world: World) -> list[list[str]]:
    """Returns the processes of the balancers and the supervisors, with their programs."""
    command = "for pid in $(systemctl show --value -p MainPID flux-balancer 'flux-run@*' | grep -vx 0); do stat -Lc \"$pid %i\" /proc/$pid/exe; done"
    return [sorted(host.run(command).splitlines()) for host in all_hosts(world)]


def nodes_go_first(world: World) -> None:
    """No balancer or supervisor changes while a node runs the previous release."""
    first, second, third = world.hosts
    before = clients(world)
    in_parallel(install_package, all_hosts(world))
    assert f"on {first.name}, {second.name}, {third.name}, and then here again" in world.storage.run("registryctl upgrade", (6,))
    print(kill_at(first, "upgrade-node", "registryctl upgrade"))
    assert f"on {second.name}, {third.name}, and then here again" in first.run("registryctl upgrade", (6,))
    assert f"on {third.name}, and then here again" in run_upgrade([second])
    assert clients(world) == before


def last_node_lets_the_others_follow(world: World) -> None:
    """No service restarts, so the command has no kill point after the balancer."""
    first, _, third = world.hosts
    before = programs(world)
    run_upgrade([third])
    assert not old_processes(third)
    check_turns(world, "flux-registry")
    print(kill_at(first, "upgrade-balancer", "registryctl upgrade"))
    run_upgrade(all_hosts(world))
    assert programs(world) == before
    for host in world.hosts:
        command = f"curl -so /dev/null -w '%{{http_code}}' http://{host.address}:8062/metrics | grep 401"
        eventually("the metrics port asks for a token", functools.partial(host.output, command))


def hands_over(world: World) -> None:
    """Programs, workers, containers and versions on standby keep running."""
    first, _, third = world.hosts

    def copies() -> object:
        return programs(world), third.run("docker ps -q"), [(it["id"], it["mod_rev"]) for it in first.query("instances")["instances"]]

    first.run("registryctl install idle --port none --copies 2 --env API_KEY=sesame -- sh -c 'echo key $API_KEY; exec sleep 1d'")
    express_release([first], "solo", "v2", DATA)
    first.run("registryctl deploy solo v2 --hold 1s --standby 1h")
    drained = first.query("instances api")["instances"][0]["id"]
    first.run(f"registryctl drain {drained} --wait")
    with Engine(world.site, third) as engine:
        engine.start()
        Images(world.storage).push("v1", "v1")
        world.add_name("boxed")
        third.run(containers.INSTALL)
        before = copies()
        upgrade_at_once(all_hosts(world))
        assert copies() == before, before
        third.run("registryctl restart boxed")
        assert len(third.run("docker ps -aq").split()) == 1
        world.remove("boxed", [third])
    check_turns(world, "flux-registry")
    assert first.run("registryctl logs idle").count("key [masked]") == 2
    started = first.last_start("solo")
    first.run(f"registryctl rollback solo; registryctl restart idle; registryctl up {drained}")
    assert (Visitor(world, "solo").sample("version"), first.last_start("solo")) == ({"v1"}, started)
    express_release(world.hosts, "api", "v2", DATA)
    assert "not checked" not in first.run("registryctl deploy api v2 --hold 1s")


def waits_for_a_missing_node(world: World) -> None:
    _, second, third = world.hosts
    install_package(second)
    before = processes(second)
    third.run("systemctl stop flux-registry")
    assert third.name in second.run("registryctl upgrade --deadline 5s", (4,))
    third.run("systemctl start flux-registry")
    second.run("echo 'misspelt: 1' >>/etc/flux/registry-node.yaml")
    assert "misspelt" in second.run("registryctl upgrade", (6,))
    second.run("sed -i /^misspelt/d /etc/flux/registry-node.yaml; echo 'streamDrainTimeout: 10s' >>/etc/flux/balancer.yaml")
    assert "reconnectAfter" in second.run("registryctl upgrade", (6,))
    assert processes(second) == before
    second.run("sed -i /^streamDrainTimeout/d /etc/flux/balancer.yaml; registryctl upgrade")


def warns_with_two_voters(world: World) -> None:
    first, second, third = world.hosts
    third.run("registryctl reset --yes")
    world.hosts.remove(third)
    solo = Visitor(world, "solo")
    with visits(lambda: solo.request("/charge", "1")):
        assert upgrade_at_once([first, second]).count("fewer than three voters") == 2


def under_traffic(world: World, step: Callable[[World], None]) -> None:
    sites = [Visitor(world, service) for service in SERVICES]
    data = [site.request("/data") for site in sites[1:]]
    with contextlib.ExitStack() as stack:
        for site in sites:
            # A balancer does not repeat a POST.
            stack.enter_context(visits(functools.partial(site.request, "/charge", "1")))
        step(world)
    assert [site.request("/data") for site in sites[1:]] == data
    print(f"acceptance: upgrade.{step.__name__} passed")


def check_complete(world: World) -> None:
    for host in all_hosts(world):
        assert not old_processes(host)
        assert {unit["state"] for unit in host.query("upgrade")["units"]} == {"unchanged"}
        host.run("systemctl is-active flux-backup.timer")


def main(system: str, work: str, packages: str, old_packages: str) -> None:
    with Site(system, work) as site:
        world = World(site, packages)
        create_old_site(world, old_packages)
        under_traffic(world, nodes_go_first)
        for step in (last_node_lets_the_others_follow, hands_over, waits_for_a_missing_node):
            under_traffic(world, step)
            check_complete(world)
        warns_with_two_voters(world)
        updates_unedited_files(world, old_packages)


if __name__ == "__main__":
    main(*sys.argv[1:])
