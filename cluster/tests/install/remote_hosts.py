"""Forms a cluster and deploys a service through OpenSSH, and moves a floating address with keepalived.

Usage: remote_hosts.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY

The first host has the only node, and runs the commands for the other two. The acceptance test has more cases, and checks their times.
"""

import contextlib
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from floating_site import new_host
from guide import Host, create_ssh_key
from hosts import SERVER, SITE, failure
from machines import Site, eventually, run

FLOATING = "10.0.0.200"
ON = "--on host-2,host-3"


def holders(hosts: Sequence[Host]) -> list[Host]:
    return [host for host in hosts if FLOATING in run("ip", "-n", host.namespace, "address", capture_output=True, text=True).stdout]


@contextlib.contextmanager
def wrong_host_key(client: Host, host: Host) -> Iterator[None]:
    """During the block, `client` expects another key from `host`."""
    client.run(f"cp .ssh/known_hosts known_hosts; ssh-keygen -R {host.address}; echo {host.address} $(cat .ssh/id_ed25519.pub) >>.ssh/known_hosts")
    client.end_ssh_connections()
    yield
    client.run("mv known_hosts .ssh")


def await_version(client: Host, address: str, version: str) -> None:
    eventually(f"{address} serves {version}", lambda: client.output(f"curl -s -m 5 -H 'Host: {SITE}' http://{address}/") == version)


def upload_releases(operator: Host, hosts: list[Host]) -> None:
    def check(*releases: str) -> None:
        """Each host has these releases, and runs the last one."""
        for host in hosts:
            assert tuple(host.run("ls -A /srv/web").split()) == releases
            assert host.run("readlink /proc/$(pgrep -x server)/cwd") == f"/srv/web/{releases[-1]}"
            await_version(operator, host.address, releases[-1])

    for version in ("v1", "v2"):
        program = operator.root / "root" / version / "server"
        program.parent.mkdir()
        program.write_text(SERVER.replace("VERSION", version).replace("STATUS", "200"))
        program.chmod(0o755)
    operator.run(f"registryctl install web {ON} --upload v1 --version v1 --directory '/srv/web/{{version}}' --route {SITE} -- ./server")
    check("v1")

    deploy = "registryctl deploy web v2 --upload v2 --steps 100 --hold 1s"
    with wrong_host_key(operator, hosts[-1]):
        assert "Host key verification failed" in failure(operator, deploy)
    check("v1")
    operator.run(deploy)
    check("v1", "v2")


def each_version_keeps_its_settings(operator: Host, hosts: list[Host]) -> None:
    """`apply` takes over the service that `install` has set up. Each release fails with the other's command."""
    operator.run("registryctl describe >flux.yaml")
    assert operator.run("registryctl apply") == "nothing to change"
    operator.run("""
        cp -r v2 v3; mv v3/server v3/next; sed -i 's/"v2"/"v3"/' v3/next
        sed -i 's|command: .*|command: [./next, new]\\n    upload: v3|' flux.yaml
        registryctl apply --version v3 --hold 0s
    """)
    await_version(operator, hosts[0].address, "v3 new")
    operator.run("registryctl rollback web")
    hosts[0].run("systemctl restart flux-run@web")
    for host in hosts:
        assert host.run("readlink /proc/$(pgrep -x server)/cwd") == "/srv/web/v2"


def move_address(operator: Host, hosts: list[Host]) -> None:
    def await_holder(host: Host, running: list[Host]) -> None:
        eventually(f"only {host.name} holds the address", lambda: holders(running) == [host])
        await_version(operator, FLOATING, "v2")

    operator.run(f"registryctl hosts float {FLOATING} {ON}")
    [first] = eventually("one host holds the address", lambda: len(found := holders(hosts)) == 1 and found)
    [second] = [host for host in hosts if host is not first]
    await_version(operator, FLOATING, "v2")

    operator.run(f"registryctl hosts drain {first.name}")
    await_holder(second, hosts)
    operator.run(f"registryctl hosts resume {first.name}")

    second.lose_power()
    await_holder(first, [first])

    operator.run(f"registryctl hosts float --remove --on {first.name}")
    assert not holders([first])


def main(base: str, work: str, packages: str) -> None:
    create_ssh_key(Path(work))
    with Site(base, work) as site:
        operator = Host(site, 1, packages)
        operator.run("dpkg --force-unsafe-io -i flux_*.deb")
        hosts = [new_host(site, number, packages) for number in (2, 3)]
        operator.run("registryctl init --on 10.0.0.1,10.0.0.2,10.0.0.3 --roles balancer,services")
        upload_releases(operator, hosts)
        each_version_keeps_its_settings(operator, hosts)
        move_address(operator, hosts)
    print("remote_hosts: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
