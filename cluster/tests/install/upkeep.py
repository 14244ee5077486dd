"""Changes an address, resets a host and recovers a cluster under traffic, and kills each command at three stages.

Usage: upkeep.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import json
import sys
from pathlib import Path

from guide import Host, under_load
from hosts import SERVER, SITE, failure, invitation_in, nodes, script
from machines import Site, eventually, run

INSTALL = f"registryctl install web --route {SITE} --env KEY=kept --version v1 -- /srv/server"
URL = f"-H 'Host: {SITE}' http://10.0.0.2/"


def kill_and_repeat(host: Host, command: str, *stages: str) -> None:
    """Kills `command` as each condition comes true, and then runs it to its end."""
    for stage in stages:
        wait = f"until {stage} || ! kill -0 $!; do :; done"
        status = host.output(f"{command} >/dev/null & {wait}; kill -KILL $!; wait $!; echo $?")
        assert status == "137", f"`{command}` ended with {status} before `{stage}`"
    print(host.run(command + " 2>&1"))


def addresses(host: Host) -> set[str]:
    return {one["host"] for one in json.loads(host.run("registryctl instances web -o json"))["instances"]}


def upkeep(site: Site, packages: str) -> None:
    first, second, third = hosts = [Host(site, number, packages) for number in (1, 2, 3)]
    for host in hosts:
        (host.root / "srv/server").write_text(SERVER.replace("VERSION", "v1").replace("STATUS", "200"))
        host.run("chmod 755 /srv/server; " + script("every host", "apt-get"))
    invitation = invitation_in(first.run("registryctl init"))
    first.run(INSTALL)
    for host in (second, third):
        host.run(f"registryctl join {invitation}; {INSTALL}")

    def join(host: Host) -> None:
        host.run(f"registryctl join {invitation_in(second.run('registryctl invite'))}; {INSTALL}")

    def change_an_address() -> None:
        command = "registryctl hosts address 10.0.0.33"
        assert "not an address of this host" in failure(third, command)
        third.run("systemctl stop flux-run@web")
        for verb, address in (("delete", "10.0.0.3/24"), ("add", "10.0.0.33/24")):
            run("ip", "-n", third.namespace, "address", verb, address, "dev", "eth0")
        kill_and_repeat(
            third,
            command,
            "[ -e /etc/flux/address.pending ]",
            "grep -qF 10.0.0.33 /etc/flux/registry-node.yaml",
            "grep -qF 10.0.0.33 /etc/flux/host.json",
        )
        third.run("systemctl start flux-run@web")
        eventually("the instance moves", lambda: addresses(second) == {"10.0.0.1", "10.0.0.2", "10.0.0.33"})
        assert "10.0.0.33" in second.run("registryctl hosts")
        print(second.run("registryctl doctor"))

    def reset_a_host() -> None:
        stages = (f"[ ! -e /etc/flux/{file} ]" for file in ("services/web.token", "host.token", "ca.pem"))
        kill_and_repeat(first, "registryctl reset --yes", *stages)
        assert nodes(second) == {"host-2": "voter", "host-3": "voter"}
        assert first.output("systemctl list-units --plain --no-legend --state=active,activating 'flux-*'") == ""
        assert "kept" in first.run("cat /etc/flux/variables/web.env")
        join(first)

    def recover_and_grow() -> None:
        assert "not confirmed" in failure(second, "registryctl recover")
        assert second.unit("flux-registry", "ActiveState") == "active"
        kill_and_repeat(
            second,
            "registryctl recover --yes",
            "! systemctl is-active -q flux-registry",
            "! grep -q ^join: /etc/flux/registry-node.yaml",
            "systemctl is-active -q flux-registry",
        )
        assert nodes(second) == {"host-2": "voter"}
        for host, port in ((first, "10.0.0.1"), (third, "10.0.0.3")):
            host.run("registryctl reset --yes --force")
            site.set_link(port, "up")
            join(host)
        assert list(nodes(second).values()) == 3 * ["voter"]

    under_load(second, URL, change_an_address)
    under_load(second, URL, reset_a_host)
    assert "working majority" in failure(second, "registryctl recover --yes")
    for port in ("10.0.0.1", "10.0.0.3"):
        site.set_link(port, "down")
    under_load(second, URL, recover_and_grow)


def main(base: str, work: str, packages: str) -> None:
    (Path(work) / "ssh").mkdir(parents=True)
    with Site(base, Path(work)) as site:
        upkeep(site, packages)
    print("install: upkeep passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
