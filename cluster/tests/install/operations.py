"""Sets up two hosts, and deploys, restarts and upgrades them under traffic. `upgrade` is killed at each kill point and repeated.

Usage: operations.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import json
import re
import sys
import time
from collections.abc import Callable
from pathlib import Path

from guide import Host, under_load
from hosts import (
    SERVER,
    failure,
    invitation_in,
    prevent_handover,
    start_supervisor_from,
)
from kills import kill_at
from machines import Site, eventually

INSTALLER = Path(__file__).parents[3] / "flux/ctl/host/src"
UPGRADE = "registryctl upgrade"


def url(service: str) -> str:
    """Returns curl's arguments for the service. A balancer may hold the request for as long as a repeated upgrade takes."""
    return f"-m 120 -H 'Host: {service}.example.com' http://10.0.0.1/"


def install(host: Host, service: str, flags: str = "") -> None:
    host.run(f"registryctl install {service} --route {service}.example.com --version v1 {flags} -- '/srv/{{version}}/server'")


def install_without_handover(host: Host, service: str, flags: str = "") -> None:
    """Installs a service that `upgrade` must restart once. The next supervisor is an ordinary one."""
    prevent_handover(host, service)
    install(host, service, flags)
    host.run(f"rm -r /run/systemd/system/flux-run@{service}.service.d")


def programs(host: Host, service: str) -> set[str]:
    return set(host.output(f"pgrep -u flux-run-{service} -x server").split())


def old_processes(host: Host) -> list[str]:
    return host.output("find /proc/[0-9]*/exe -lname '/usr/bin/* (deleted)'").split()


def install_package_again(host: Host) -> None:
    """`upgrade` compares files instead of versions, so the same package serves as a new release."""
    host.run("dpkg --force-unsafe-io -i flux_*.deb")
    assert old_processes(host)


def kill_points() -> set[str]:
    """Returns the kill points of `upgrade` in the source. One that ends with a service's name is returned without it."""
    source = "".join(file.read_text() for file in INSTALLER.rglob("*.rs"))
    return set(re.findall(r'failpoint::reach\([^"]*"(upgrade-[a-z-]+)', source))


class Cluster:
    """A host with the only node, and one without a node. Each step starts from the result of the previous one."""

    def __init__(self, site: Site, packages: str) -> None:
        self.first, self.second = self.hosts = [Host(site, number, packages) for number in (1, 2)]
        self.kills: set[str] = set()
        for host in self.hosts:
            for version in ("v1", "v2"):
                program = host.root / "srv" / version / "server"
                program.parent.mkdir()
                program.write_text(SERVER.replace("VERSION", version).replace("STATUS", "200"))
                program.chmod(0o755)
            host.run("dpkg --force-unsafe-io -i flux_*.deb")
        self.first.run("registryctl init")
        self.second.run(f"registryctl join {invitation_in(self.first.run('registryctl invite --roles services'))}")
        for host in self.hosts:
            install(host, "web")

    def step(self, action: Callable[[], None], service: str) -> None:
        """Runs `action` while the service gets requests, none of which may fail."""
        started = time.monotonic()
        under_load(self.first, url(service), action)
        print(f"{action.__name__}: {time.monotonic() - started:.0f} s")

    def kill_upgrade(self, host: Host, point: str, service: str = "") -> None:
        install_package_again(host)
        kill_at(host, point + service, UPGRADE)
        self.kills.add(point)

    def repeat_upgrade(self, host: Host) -> None:
        """The repetition finishes the upgrade, keeps the program of `web` running, and leaves nothing behind."""
        before = programs(host, "web")
        print(host.run(f"{UPGRADE} 2>&1"))
        assert not old_processes(host)
        assert programs(host, "web") == before
        assert {unit["state"] for unit in json.loads(host.run(f"{UPGRADE} -o json"))["units"]} == {"unchanged"}

    def deploy(self) -> None:
        self.first.run("registryctl deploy web v2 --steps 100 --hold 1s")
        assert self.first.output(f"curl -s {url('web')}") == "v2"
        for host in self.hosts:
            assert re.findall(r"/srv/(\w+)/server", host.run("pgrep -a -x server")) == ["v2"]

    def restart(self) -> None:
        before = [programs(host, "web") for host in self.hosts]
        self.first.run("registryctl restart web --hold 1s")
        for host, old in zip(self.hosts, before, strict=True):
            assert len(now := programs(host, "web")) == 1 and now != old, (old, now)

    def restart_a_unit(self) -> None:
        before = programs(self.second, "web")
        self.second.run("systemctl restart flux-run@web")
        assert programs(self.second, "web") not in (set(), before)
        assert "/srv/v2/server" in self.second.run("pgrep -a -x server")

    def kill_upgrade_after_the_node(self) -> None:
        self.kill_upgrade(self.first, "upgrade-node")
        node = self.first.unit("flux-registry", "MainPID")
        self.repeat_upgrade(self.first)
        assert self.first.unit("flux-registry", "MainPID") == node

    def kill_upgrade_after_the_balancer(self) -> None:
        self.kill_upgrade(self.first, "upgrade-balancer")
        self.repeat_upgrade(self.first)

    def kill_upgrade_of_an_only_copy(self) -> None:
        before = programs(self.second, "solo")
        self.kill_upgrade(self.second, "upgrade-restart-", "solo")
        self.repeat_upgrade(self.second)
        assert programs(self.second, "solo") not in (set(), before)

    def upgrade_of_a_copy_that_a_port_selects(self) -> None:
        """Each host's copy has its own tag. Only the first host's copy has requests that the other cannot take."""
        self.first.run("registryctl service set tagged --internal --allow-public --tcp-port 6432 --tcp-tag host-1 --wait")
        for host in self.hosts:
            install_package_again(host)
            output = host.run(f"{UPGRADE} 2>&1")
            assert ("holding the requests of tagged" in output) == (host is self.first), output

    def upgrade_to_a_program_that_rejects_the_flags(self) -> None:
        supervisor, file = self.second.unit("flux-run@web", "MainPID"), self.second.root / "etc/flux/services/web.env"
        text = file.read_text()
        file.write_text(text.replace("--follow", "--follow --removed-flag"))
        install_package_again(self.second)
        assert "flux-run@web.service keeps running under the old program" in failure(self.second, UPGRADE)
        assert self.second.unit("flux-run@web", "MainPID") == supervisor
        file.write_text(text)
        self.repeat_upgrade(self.second)

    def upgrade_from_a_release_that_is_too_old(self) -> None:
        """The supervisor runs a copy of this release's program that calls itself 0.1.5."""
        program = self.first.root / "usr/bin/flux-cluster"
        release = self.first.run("registryctl --version").split()[1]
        old = self.first.root / "usr/local/bin/registryctl-old"
        old.write_bytes(program.read_bytes().replace(f"{release} (".encode(), b"0.1.5 ("))
        old.chmod(0o755)
        start_supervisor_from(self.first, "old", "/usr/local/bin/registryctl-old")
        install(self.first, "old")
        old.unlink()
        install_package_again(self.first)
        before = old_processes(self.first)
        output = failure(self.first, UPGRADE)
        assert "flux-run@old.service runs 0.1.5" in output and "install the package of 0.1.6" in output, output
        assert set(before) <= set(old_processes(self.first))
        self.first.run("registryctl service stop old; registryctl uninstall old")
        self.repeat_upgrade(self.first)

    def upgrade_with_a_program_that_keeps_crashing(self) -> None:
        self.first.run("registryctl install brief --port none --ready-after 100ms -- sleep 3")
        eventually("three restarts", lambda: re.search("ten minutes: [3-9]", self.first.unit("flux-run@brief", "StatusText")))
        assert "repair or disable flux-run@brief.service" in failure(self.first, UPGRADE)
        self.first.run("registryctl uninstall brief")

    def upgrade_with_a_node_that_keeps_crashing(self) -> None:
        drop_ins = "/run/systemd/system/flux-registry.service.d"
        self.first.run(f"mkdir -p {drop_ins}; printf '[Service]\\nExecStartPre=false\\nRestartSec=1\\n' >{drop_ins}/fault.conf")
        self.first.run("systemctl daemon-reload; systemctl restart flux-registry || true")
        assert "flux-registry.service keeps crashing" in failure(self.first, UPGRADE)
        self.first.run(f"rm -r {drop_ins}; systemctl daemon-reload; systemctl restart flux-registry")


def main(base: str, work: str, packages: str) -> None:
    (Path(work) / "ssh").mkdir()
    with Site(base, Path(work)) as site:
        cluster = Cluster(site, packages)
        cluster.step(cluster.deploy, "web")
        cluster.step(cluster.restart, "web")
        cluster.step(cluster.restart_a_unit, "web")
        cluster.step(cluster.kill_upgrade_after_the_node, "web")
        cluster.step(cluster.kill_upgrade_after_the_balancer, "web")
        cluster.step(cluster.upgrade_to_a_program_that_rejects_the_flags, "web")
        cluster.step(cluster.upgrade_from_a_release_that_is_too_old, "web")
        cluster.step(cluster.upgrade_with_a_program_that_keeps_crashing, "web")
        cluster.step(cluster.upgrade_with_a_node_that_keeps_crashing, "web")
        install_without_handover(cluster.second, "solo")
        cluster.step(cluster.kill_upgrade_of_an_only_copy, "solo")
        for host in cluster.hosts:
            install_without_handover(host, "tagged", f"--tag {host.name}")
        cluster.step(cluster.upgrade_of_a_copy_that_a_port_selects, "tagged")
        assert cluster.kills == kill_points(), f"these kill points need a step: {kill_points() - cluster.kills}"
        assert "flux-upgrade" not in cluster.first.run("registryctl instances")
        eventually("doctor finds no problem", lambda: "\n0 problems" in cluster.first.output("registryctl doctor"))
    print("install: operations passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
