"""Causes problems that `doctor` names, and runs each remedy's command as it is printed.

Usage: remedies.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import re
import sys
from pathlib import Path

from floating_site import (
    INSTALL,
    await_finding,
    await_no_finding,
    findings,
    holders,
    join,
    new_host,
    write_release,
)
from guide import Host, create_ssh_key
from hosts import SITE, failure
from machines import Site, eventually, run

ADDRESS = "10.0.0.200"
TAKEOVER = "--on-takeover 'test ! -e /root/refuse && touch /root/assigned'"
# `hosts refresh` rewrites the other files of /etc/flux by itself.
SETTINGS = "cat /etc/flux/host.json /etc/flux/services/*.env /etc/flux/float/takeover; grep -v serviceRegistryURL /etc/flux/balancer.yaml"


class Operator:
    """Works on the first host."""

    def __init__(self, hosts: list[Host]) -> None:
        self.hosts, self.first = hosts, hosts[0]

    def settings(self) -> list[str]:
        return [host.output(SETTINGS) for host in self.hosts]

    def repair(self, message: str, placeholders: dict[str, str] | None = None, suffix: str = "") -> None:
        """Runs the first command of the finding's remedy, on the host that the remedy names. Nothing else may change."""
        before, remedy = self.settings(), await_finding(self.first, message)["remedy"]
        command, name = re.search(r"run `([^`]+)`(?: on (host-\d))?", remedy).groups()
        for placeholder, value in (placeholders or {}).items():
            command = command.replace(placeholder, value)
        [host] = [host for host in self.hosts if host.name == (name or self.first.name)]
        print(f"{message}: {host.name} runs {command}")
        host.run(f"{command} {suffix}")
        eventually(f"doctor no longer says: {message}", lambda: not any(message in it["message"] for it in findings(self.first)))
        assert suffix or self.settings() == before

    def holder(self) -> Host:
        [found] = eventually("one host holds the address", lambda: len(found := holders(self.hosts, ADDRESS)) == 1 and found)
        return found

    def standbys(self) -> list[Host]:
        holder = self.holder()
        return [host for host in self.hosts if host is not holder]


def first_setup(operator: Operator) -> None:
    first = operator.first
    first.site.network("stranger", "10.0.0.201")
    assert "another machine has 10.0.0.201" in failure(first, "registryctl hosts float 10.0.0.201")
    first.run(f"registryctl hosts float {ADDRESS} --on host-1,host-2")
    operator.repair("host-3 has a balancer, but is not set up", suffix=TAKEOVER)
    await_finding(first, "host-1 has no --on-takeover")

    # keepalived runs the command only when the address arrives, and this holder has it already.
    holder = operator.holder()
    assert "--on-takeover has failed with exit code 3" in failure(holder, f"registryctl hosts float {ADDRESS} --on-takeover 'exit 3'")
    first.run(f"registryctl hosts float {ADDRESS} --on all {TAKEOVER}")
    assert operator.holder() is holder
    holder.run("test -e /root/assigned")


def entry_address(operator: Operator) -> None:
    standby = operator.standbys()[0]
    standby.run("systemctl stop flux-float")
    operator.repair(f"{standby.name} cannot take the floating address {ADDRESS}: keepalived does not run")

    holder = operator.holder()
    holder.run("systemctl stop flux-float-guard")
    operator.repair(f"{holder.name} cannot keep the floating address {ADDRESS}: flux-float-guard does not run")
    assert operator.holder() is holder

    for host in operator.standbys():
        host.run("touch /root/refuse")
    holder.run("systemctl restart flux-float")
    message = f"{operator.holder().name} cannot keep the floating address {ADDRESS}: its --on-takeover has failed"
    await_finding(operator.first, message)
    await_finding(operator.first, "no host that the registry hears from holds")
    eventually("the first run ends", lambda: "attempt 5" in operator.holder().output("journalctl -t flux-takeover --since -30s"))
    for host in operator.hosts:
        host.run("rm -f /root/refuse /root/assigned")
    eventually("a later run succeeds", lambda: not any(message in it["message"] for it in findings(operator.first)))
    holder = operator.holder()
    holder.run("test -e /root/assigned")

    for host in operator.standbys():
        host.run("touch /root/refuse")
    assert "--on-takeover of" in failure(operator.first, f"registryctl hosts drain {holder.name} --deadline 20s")
    message = f"{operator.holder().name} cannot keep the floating address {ADDRESS}: its --on-takeover has failed"
    remedy = await_finding(operator.first, message)["remedy"]
    for host in operator.hosts:
        host.run("rm -f /root/refuse /root/assigned")
    operator.holder().run(re.search(r"run `([^`]+)`", remedy)[1] + "; test -e /root/assigned")
    operator.first.run(f"registryctl hosts drain {holder.name}; registryctl hosts resume {holder.name}")

    for host in operator.hosts:
        host.run("systemctl stop flux-float")
    operator.repair("no host that the registry hears from holds")


def tokens_and_backups(operator: Operator) -> None:
    first = operator.first
    first.run("registryctl token create reports --grant read:web --expires 1h")
    operator.repair("the token reports expires")

    first.run("echo 'copyCommand: test ! -e /root/offline' >/etc/flux/backup.yaml; touch /root/offline")
    assert "not copied" in failure(first, "registryctl backup")
    first.run("rm /root/offline")
    operator.repair("the last backup of host-1 failed")


def hosts_and_releases(operator: Operator) -> None:
    first, second, third = operator.hosts
    second.run("systemctl stop flux-registry")
    operator.repair("node 2")

    first.run("registryctl hosts drain host-2 --why 'new kernel'")
    assert "new kernel" in await_finding(first, "host-2 has been drained")["message"]
    operator.repair("host-2 has been drained")

    second.run("systemctl stop flux-balancer.socket flux-balancer")
    operator.repair("the balancer of host-2 stopped")

    instance = re.search(r"web-10\.0\.0\.2\S*", first.run("registryctl instances web"))[0]
    first.run(f"registryctl maintenance {instance}")
    operator.repair("in maintenance", {"ID": instance})

    # These two remedies name the user's own `install` command.
    second.run("systemctl stop flux-run@web; rm -r /srv/web/v1; systemctl start --no-block flux-run@web")
    finding = await_finding(first, "web: no ready copy on 10.0.0.2: the working directory /srv/web/v1 does not exist")
    assert "repeat `install` with --on all and --upload" in finding["remedy"], finding
    first.run(INSTALL)
    await_no_finding(first)
    second.run(INSTALL.replace("--on all --upload v1", "--deadline 20s"))
    assert "with --on all" in await_finding(first, "web: it has other flags")["remedy"]
    first.run(INSTALL)
    await_no_finding(first)

    second.run("registryctl hosts ports --http-port 8080")
    await_finding(first, "host-2 lacks the listener http:80,")
    second.run("registryctl hosts ports --http-port 80")

    # The node of the tunnel answers for those that this client cannot reach.
    first.run("""
        ssh -fN -o ExitOnForwardFailure=yes -L 18081:10.0.0.3:8081 10.0.0.3 >/dev/null 2>&1
        cp /etc/flux/ca.pem /etc/flux/registry/root.token /tmp; chmod 644 /tmp/root.token
    """)
    rule = ["OUTPUT", "-p", "tcp", "-m", "multiport", "--dports", "8081,9091", "-m", "owner", "--uid-owner", "65534", "-j", "REJECT"]
    run("ip", "netns", "exec", first.namespace, "iptables", "-A", *rule)
    client = "setpriv --reuid 65534 registryctl --endpoints https://127.0.0.1:18081 --ca-file /tmp/ca.pem --token-file /tmp/root.token"
    await_no_finding(first)
    first.run(f"{client} hosts drain host-2; {client} hosts resume host-2 --deadline 60s")

    third.lose_power()
    operator.hosts.remove(third)
    operator.repair("host-3 is down")
    assert not [it for it in findings(first) if it["severity"] == "problem"], findings(first)
    eventually("the site serves", lambda: first.output(f"curl -s -m 5 -H 'Host: {SITE}' http://{ADDRESS}/") == "v1")


def main(base: str, work: str, packages: str) -> None:
    create_ssh_key(Path(work))
    with Site(base, work) as site:
        hosts = [new_host(site, number, packages) for number in (1, 2, 3)]
        first = hosts[0]
        first.run("registryctl init")
        for host in hosts[1:]:
            join(first, host)
        write_release(first, "v1")
        first.run(INSTALL)
        for step in (tokens_and_backups, first_setup, entry_address):
            step(Operator(hosts))
            await_no_finding(first)
        hosts_and_releases(Operator(hosts))
    print("remedies: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
