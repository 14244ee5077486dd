"""Upgrades three hosts from an earlier package under traffic, and then from this one. `run.sh --upgrade-from` starts it.

Usage: upgrade.py SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY OLD_PACKAGE_DIRECTORY
"""

import shutil
import sys
from pathlib import Path

from applications import express_release
from hosts import AUTHORITY, invitation_in
from machines import Site
from visitors import Visitor, visits
from world import Machine, World, domain, in_parallel

INSTALL = "DEBIAN_FRONTEND=noninteractive apt-get install -y --reinstall ./flux_*.deb"
# The number of hosts that run each service.
SERVICES = {"api": 3, "solo": 1}
# The program reads a file that only its first start writes.
DATA = """
const fs = require("node:fs");
if (!fs.existsSync("data")) fs.writeFileSync("data", require("node:crypto").randomUUID(), { mode: 0o600 });
app.get("/data", (request, response) => response.end(fs.readFileSync("data")));
"""


def processes(host: Machine) -> list[str]:
    return sorted(host.run("systemctl show --value -p MainPID flux-registry flux-balancer 'flux-run@*'").split())


def old_processes(host: Machine) -> list[str]:
    return host.output("find /proc/[0-9]*/exe -lname '/usr/bin/* (deleted)'").split()


def install_package(host: Machine) -> None:
    """The package restarts nothing and keeps the settings."""
    settings = "grep -hvE '^(serviceRegistryURL|join):' /etc/flux/balancer.yaml /etc/flux/registry-node.yaml"
    before = processes(host), host.run(settings)
    host.run(INSTALL)
    assert (processes(host), host.run(settings)) == before
    assert len(old_processes(host)) >= 3


def create_old_site(world: World, packages: str) -> None:
    [package] = Path(packages).glob("flux_*.deb")
    for host in world.hosts:
        shutil.copy(package, host.root / "root/old.deb")
        shutil.copy(world.internet.files / "ca.pem", host.root / "root")
        host.run("apt-get install -y ./old.deb")
    first, *others = world.hosts
    acme = f"--acme-email ops@example.com --acme-directory https://{AUTHORITY}:14000/dir --acme-ca-file ca.pem"
    invitation = invitation_in(first.run(f"registryctl init --address {first.address} {acme}"))
    for host in others:
        host.run(f"registryctl join {invitation}")
    for service, count in SERVICES.items():
        world.add_name(service)
        express_release(world.hosts[:count], service, "v1", DATA)
        flags = f"--route {domain(service)} --version v1 --health-path /"
        for host in world.hosts[:count]:
            host.run(f"registryctl install {service} {flags} -- node '/srv/{service}/{{version}}/bin/www'")
        Visitor(world, service).await_version("v1")


def all_at_once(world: World) -> None:
    in_parallel(install_package, world.hosts)
    output = "\n".join(in_parallel(lambda host: host.run("registryctl upgrade"), world.hosts))
    assert "holding the requests of solo" in output, output
    # The machines share a clock.
    keys = ("ActiveExitTimestampMonotonic", "ActiveEnterTimestampMonotonic")
    for unit in ("flux-registry", "flux-run@api"):
        outages = sorted([int(host.unit(unit, key)) for key in keys] for host in world.hosts)
        times = [time for outage in outages for time in outage]
        assert times[0] > 0 and times == sorted(times), f"{unit} was down on two hosts at once: {outages}"
    first = world.hosts[0]
    users = {first.run(f"ps -o uid= -p {first.supervisor(service)}") for service in SERVICES}
    assert len(users) == len(SERVICES) and "0" not in users, users


def waits_for_a_missing_node(world: World) -> None:
    _, second, third = world.hosts
    install_package(second)
    before = processes(second)
    third.run("systemctl stop flux-registry")
    assert third.name in second.run("registryctl upgrade --deadline 5s", (4,))
    third.run("systemctl start flux-registry")
    second.run("echo 'misspelt: 1' >>/etc/flux/registry-node.yaml")
    assert "misspelt" in second.run("registryctl upgrade", (6,))
    assert processes(second) == before
    second.run("sed -i /^misspelt/d /etc/flux/registry-node.yaml; registryctl upgrade")


def killed_and_repeated(world: World) -> None:
    host = world.hosts[0]
    install_package(host)
    for stage in (
        "! systemctl is-active -q flux-registry",
        "grep -q 'replacing flux-balancer' upgrade.log",
        "! systemctl is-active -q flux-run@solo",
    ):
        host.run(f"registryctl upgrade >upgrade.log 2>&1 & until {stage}; do kill -0 $!; sleep 0.01; done; kill -KILL $!")
    host.run("registryctl upgrade")


def main(system: str, work: str, packages: str, old_packages: str) -> None:
    with Site(system, work) as site:
        world = World(site, packages)
        create_old_site(world, old_packages)
        api, solo = Visitor(world, "api"), Visitor(world, "solo")
        data = solo.request("/data")
        for step in (all_at_once, waits_for_a_missing_node, killed_and_repeated):
            # A balancer does not repeat a POST.
            with visits(lambda: api.request("/charge", "1")), visits(lambda: solo.request("/charge", "1")):
                step(world)
            assert solo.request("/data") == data
            for host in world.hosts:
                assert not old_processes(host)
                assert {unit["state"] for unit in host.query("upgrade")["units"]} == {"unchanged"}
                host.run("systemctl is-active flux-backup.timer")
            print(f"acceptance: upgrade.{step.__name__} passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
