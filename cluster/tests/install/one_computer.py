"""Follows docs/guides/install.md from a computer that reaches only SSH, as a user with sudo.

Usage: one_computer.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY

The hosts have a private network on eth0 and a public one on eth1. The computer and the visitor have only the public one.
"""

import json
import re
import shlex
import shutil
import subprocess
import sys
import time
from pathlib import Path

from floating_site import INSTALL, await_no_finding, holders, write_release
from guide import GUIDE, Host, create_ssh_key, download
from hosts import AUTHORITY, PEBBLE, SITE, Internet, failure
from machines import Site, eventually, run

PUBLIC = "203.0.113"
FLOATING = f"{PUBLIC}.10"
# Lists the processes of `ssh` that are not shared connections.
UNSHARED_SSH = "pgrep -a -x -r R,S,D ssh | grep -vF '[mux]'"
# Matches the logins whose result is for the next command, so that they outlast their own. One runs `true` to open the shared
# connection, and the other asks why a host has not forwarded a connection.
LOGINS = " true$| -S none -W "
# Lists what a refused command must leave as it is.
STATE = "md5sum /var/lib/dpkg/status; find /etc/flux /var/lib/flux-package* -type f | sort | xargs -r md5sum"


def guide(heading: str) -> str:
    """Returns the commands of a section, with this test's user and certificate authority."""
    [block] = re.findall(rf"(?s)\n## {heading}\n.*?```sh\n(.*?)```", GUIDE.read_text())
    authority = f"--acme-directory https://{AUTHORITY}:14000/dir --acme-ca-file /root/ca.pem --acme-email"
    return block.replace("root@", "ops@").replace("--acme-email", authority).removeprefix("# On your computer\n").strip()


def site_file() -> str:
    """Returns the command that writes the guide's flux.yaml."""
    [text] = re.findall(r"(?s)```yaml\n(.*?)```", GUIDE.read_text())
    return f"printf %s {shlex.quote(text)} >flux.yaml"


def init(names: str, flags: str = "") -> str:
    return f"registryctl init --on {','.join(f'ops@{name}' for name in names)} --package flux_*.deb {flags}"


class World:
    def __init__(self, site: Site, packages: str) -> None:
        self.site, self.packages, self.internet = site, packages, Internet(site)
        self.hosts: dict[str, Host] = {}
        run("ip", "-n", site.switch, "link", "add", "bridge1", "up", "type", "bridge")
        self.visitor = site.namespace("visitor")
        self.plug(self.visitor, 101)
        self.computer = Host(site, 100, packages)
        self.plug(self.computer.namespace, 100)
        # Packets for the private network get no response, as on the internet.
        script = f"""ip link delete eth0; ip neighbour add {PUBLIC}.254 lladdr 02:00:00:00:00:01 dev eth1
            ip route add default via {PUBLIC}.254"""
        run("ip", "netns", "exec", self.computer.namespace, "sh", "-ec", script)
        self.computer.run("dpkg --force-unsafe-io -i flux_*.deb")
        for number, name in enumerate("abc", 1):
            self.boot(name, number)

    def plug(self, namespace: str, number: int) -> None:
        run("ip", "-n", self.site.switch, "link", "add", f"public{number}", "up", "master", "bridge1", "type", "veth", "peer", "eth1", "netns", namespace)
        run("ip", "-n", namespace, "address", "add", f"{PUBLIC}.{number}/24", "dev", "eth1")
        run("ip", "-n", namespace, "link", "set", "eth1", "up")

    def boot(self, name: str, number: int) -> Host:
        """Starts a machine without flux, which the computer knows as `name`."""
        mounts = [f"--bind-ro={download(self.site, package)}:/mnt/{package}" for package in ("keepalived", "nftables", "sudo")]
        host = self.hosts[name] = Host(self.site, number, self.packages, "--capability=CAP_NET_ADMIN", *mounts)
        self.plug(host.namespace, number)
        (host.root / "etc/hosts").write_text(f"127.0.0.1 localhost {host.name}\n10.0.0.1 {SITE}\n")
        (host.root / "etc/resolv.conf").write_text(f"nameserver {AUTHORITY}\n")
        shutil.copy(self.internet.files / "ca.pem", host.root / "root")
        # apt would keep trying the mirror for the packages that flux recommends.
        (host.root / "etc/apt/sources.list").write_text("")
        host.run("""
            DEBIAN_FRONTEND=noninteractive dpkg --force-unsafe-io -i /mnt/*/*.deb; rm flux_*.deb
            useradd -m -p '*' ops; mv .ssh ~ops; chown -R ops ~ops; echo 'ops ALL=NOPASSWD: ALL' >/etc/sudoers.d/ops
        """)
        names = "".join(f"{PUBLIC}.{known.address.split('.')[-1]} {alias}\n" for alias, known in self.hosts.items())
        (self.computer.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{PUBLIC}.99 gone\n{names}")
        (self.computer.root / "root/.ssh/known_hosts").write_text("")
        return host

    def run(self, script: str) -> str:
        """Runs `script` on the computer, and checks that it leaves no `ssh` behind, apart from logins and shared connections."""
        output = self.computer.run(f"{{ {script}\n}} 2>&1")
        left = self.computer.output(f"{UNSHARED_SSH} | grep -vE '{LOGINS}'")
        assert not left, f"{script} has left {left}"
        return output

    def names(self, flags: str = "") -> list[str]:
        return sorted(host["name"] for host in json.loads(self.computer.run(f"registryctl hosts -o json {flags}"))["hosts"])

    def refuses(self, command: str, *messages: str) -> None:
        before = [host.output(STATE) for host in self.hosts.values()]
        output = failure(self.computer, command)
        print(output)
        assert all(message in output for message in (*messages, "no host was changed")), output
        eventually("no host has changed", lambda: [host.output(STATE) for host in self.hosts.values()] == before, 20)

    def await_page(self, address: str = FLOATING) -> None:
        curl = ["curl", "-s", "-m", "2", "--noproxy", "*", "--cacert", str(self.internet.files / "root.pem")]
        curl = ["ip", "netns", "exec", self.visitor, *curl, "--resolve", f"{SITE}:443:{address}", f"https://{SITE}/"]
        eventually("HTTPS is served", lambda: subprocess.run(curl, capture_output=True, check=False).stdout.startswith(b"v1"))

    def set_links(self, host: Host, state: str) -> None:
        self.site.set_link(host.address, state)
        run("ip", "-n", self.site.switch, "link", "set", f"public{host.address.split('.')[-1]}", state)

    def kill_at(self, command: str, line: str) -> None:
        """Kills `command` once it has printed `line`."""
        wait = f"until grep -q '{line}' init.log || ! kill -0 $!; do sleep 0.02; done"
        output = self.computer.run(f": >init.log; {command} >>init.log 2>&1 & {wait}; kill -KILL $! || true; cat init.log")
        assert re.search(line, output), output
        self.await_end_of_ssh()

    def await_end_of_ssh(self) -> None:
        eventually("no ssh remains", lambda: not self.computer.output(UNSHARED_SSH), 120)


def mistakes_change_nothing(world: World) -> None:
    second, third = world.hosts["b"], world.hosts["c"]
    world.refuses(init("ab").replace("ops@b", "ops@gone"), "cannot reach ops@gone")
    world.refuses(init("ab").replace("ops@b", "root@b"), "root@b: Permission denied")
    world.computer.run("""
        mkdir -p other/DEBIAN
        printf 'Package: flux\\nVersion: 1\\nArchitecture: s390x\\nMaintainer: flux\\nDescription: flux\\n' >other/DEBIAN/control
        dpkg-deb --build other other.deb
    """)
    world.refuses(init("ab").replace("flux_*.deb", "other.deb"), "ops@a has the architecture", "the package is for s390x")

    third.run("systemd-run -q --unit squatter python3 -m http.server 80; until curl -so /dev/null localhost; do sleep 0.1; done")
    world.refuses(init("ac"), "ops@c: port 80 is in use")
    third.run("systemctl stop squatter; hostname host-1")
    world.refuses(init("ac"), "ops@a and ops@c have the same host name, host-1")
    third.run("hostname host-3")

    firewall = ["ip", "netns", "exec", second.namespace, "iptables"]
    for ports, message in (("7091", "ops@a cannot reach port 7091 of ops@b"), ("32768:60999", "32768 to 60999")):
        run(*firewall, "-A", "INPUT", "-p", "tcp", "--syn", "--dport", ports, "-j", "DROP")
        world.refuses(init("ab"), message)
        run(*firewall, "-F")


def three_commands(world: World) -> None:
    write_release(world.computer, "v1")
    world.computer.run(f"cp -r v1 build; {site_file()}")
    since = time.monotonic()
    print(world.run(guide("Create the cluster")))
    print(world.run(guide("Run a service")))
    world.await_page()
    print(f"the three commands took {time.monotonic() - since:.0f} s")
    await_no_finding(world.computer)
    assert world.computer.run("cat .config/flux/backup-keys/*") == world.hosts["a"].run("cat /etc/flux/registry/backup.key")
    assert not json.loads(world.run("registryctl hosts -o json"))["invitations"]
    world.run("registryctl lock job -- registryctl kv put answer 42")

    page = "curl -fs --cacert .config/flux/contexts/default/ca.pem -o /dev/null https://localhost:8081/ui/"
    world.run(f"{guide('Open the web interface')} & for i in $(seq 100); do {page} && break; sleep 0.2; done; {page}; kill $!; wait")


def any_host_can_be_lost(world: World) -> None:
    computer = world.computer
    computer.run("registryctl kv watch lost >watched 2>&1 & watch=$!; registryctl logs web --follow >followed 2>&1 & logs=$!")

    def lose(name: str, host: Host) -> None:
        world.set_links(host, "down")
        world.await_page()
        eventually("a write succeeds", lambda: computer.output(f"registryctl kv put lost without-{name} >/dev/null && echo stored"))
        eventually("the watch goes on", lambda: f"without-{name}" in computer.output("cat /root/watched"))
        eventually("doctor names the host", lambda: f"{host.name} is down" in computer.output("registryctl doctor"))
        other = next(other for other in world.hosts.values() if other is not host)
        other.run(f"echo printed-without-{name} >/proc/$(pgrep -x server)/fd/1")
        eventually("the log goes on", lambda: f"printed-without-{name}" in computer.output("cat /root/followed"))
        world.set_links(host, "up")
        eventually("all hosts are up", lambda: computer.output("registryctl hosts -o json").count('"state":"up"') == len(world.hosts))
        eventually("one host holds the address", lambda: len(holders(list(world.hosts.values()), FLOATING)) == 1)

    for name, host in world.hosts.items():
        lose(name, host)
    computer.run("kill -INT $watch; kill -KILL $logs")
    eventually("no ssh remains", lambda: not computer.output(UNSHARED_SSH))


def described_command_changes_nothing(world: World) -> None:
    (world.computer.root / "root/odd").write_text("""it's "$HOME" `id` \\ * ; é""")
    install = INSTALL.replace(" -- ", " --env PIN=tiger --standby 5m --writable /srv/data/ --memory 200M -- ")
    world.run(f'{install} "$(cat odd)" "two words"')
    copies = [host.run("pgrep -x server") for host in world.hosts.values()]
    described = world.computer.run("registryctl describe web --on all")
    print(described)
    assert "Variables: PIN." in described and "tiger" not in described
    assert world.run(described).count("unchanged") == len(copies)
    dry = world.run(install.replace("--env PIN=tiger", "--dry-run"))
    print(dry)
    assert dry.count("change the command") == dry.count("keep the variable PIN") == len(copies)
    assert [host.run("pgrep -x server") for host in world.hosts.values()] == copies
    assert world.run("echo input | registryctl exec web --on host-2 -- sh -c 'echo $(cat) $PIN $(id -un)'") == "input tiger flux-run-web"
    assert "/dev/pts/" in world.run("script -qec 'registryctl exec web --on ops@b -- tty' /dev/null")


def killed_command_completes(world: World) -> None:
    """It makes a second cluster, at first of one host."""
    fourth, fifth = world.boot("d", 4), world.boot("e", 5)
    for line in ("sending the package", "installing the package", "started flux-registry", "created the token"):
        world.kill_at(init("d"), line)
    assert "the context default-2" in world.run(init("d"))
    assert world.names() == ["host-4"] and len(world.names("--context default")) == 3
    installed = world.run(INSTALL)
    assert "using the context default-2" in installed and f"{fourth.name} | web" in installed
    assert fourth.run(f"curl -s -H 'Host: {SITE}' localhost") == "v1"
    world.refuses(init("ad"), "ops@a and ops@d belong to different clusters")
    world.refuses(init("a", "--context default-2"), "ops@a belongs to another cluster")

    world.kill_at(init("de"), "admits 1 host")
    fifth.run("registryctl reset --yes || true")
    # The host's own program dies too, once the cluster knows the host.
    fifth.run("(until [ -e /etc/flux/host.token ]; do sleep 0.01; done; pkill -KILL -f '^/var/lib/flux-package.*over-ssh') &")
    assert "repeat the command" in failure(world.computer, init("de"))
    world.kill_at(init("de"), "ops@e: started flux-balancer")
    print(world.run(init("de")))
    assert world.names() == ["host-4", "host-5"]
    fifth.run("registryctl reset --yes")
    world.run("registryctl login default")


def hosts_are_added_and_replaced(world: World) -> None:
    command = guide("Create the cluster")
    world.refuses(init("abc", "--http-port 8080"), "already initialised, with --http-port 80")
    # The context supplies the cluster.
    assert "with the roles services" in world.run(init("e", "--context default --roles services"))
    assert len(world.names()) == 4

    old = world.hosts["a"]
    world.set_links(old, "down")
    old.lose_power()
    new = world.boot("a", 6)
    world.refuses(command, "registryctl hosts remove host-1")
    world.refuses(init("a"), "registryctl hosts remove host-1")
    world.run("registryctl hosts remove host-1")
    print(world.run(f"{command} || [ $? = 1 ]; {guide('Run a service')}"))
    assert world.names() == ["host-2", "host-3", "host-5", "host-6"]
    assert world.run("registryctl kv get answer") == "42"
    assert new.run("systemctl is-active flux-registry") == "active"
    world.await_page(f"{PUBLIC}.6")
    assert world.run("registryctl upgrade --on all --package flux_*.deb").count("is already installed") == 4


def other_computers_log_in(world: World) -> None:
    world.run("registryctl token create ci --grant deploy:web --out ci.token")
    job = "export XDG_CONFIG_HOME=/root/job; registryctl login --ssh ops@a,ops@b,ops@c,ops@e --token-file ci.token"
    assert "promoted v2" in world.run(f"({job}; registryctl deploy web v2 --upload build --steps 100 --hold 1s)")

    # Each login takes longer than a call may, as it can through a jump host.
    slow = world.computer.root / "usr/local/bin/ssh"
    slow.write_text('#!/bin/sh\ncase "$*" in *" true") sleep 8 ;; esac\nexec /usr/bin/ssh "$@"\n')
    slow.chmod(0o755)
    world.computer.end_ssh_connections()
    assert world.run("registryctl kv get answer") == "42"
    eventually("the shared connections end by themselves", lambda: not world.computer.output("pgrep -x -r R,S,D ssh"), 120)

    # A minimal system has no CA certificates.
    host, node = world.hosts["d"], world.hosts["b"]
    digest = node.run("grep -v -- --- /etc/flux/ca.pem | base64 -d | sha256sum | cut -d ' ' -f 1")
    shutil.copy(world.computer.root / "root/ci.token", host.root / "root")
    host.run(f"rm -rf /etc/ssl/certs; registryctl login other --endpoints https://{node.address}:8081 --ca-hash {digest} --token-file ci.token")


def main(base: str, work: str, packages: str) -> None:
    subprocess.run([PEBBLE, "--install"], check=True)
    create_ssh_key(Path(work))
    with Site(base, work) as site:
        world = World(site, packages)
        for step in (
            mistakes_change_nothing,
            three_commands,
            any_host_can_be_lost,
            described_command_changes_nothing,
            killed_command_completes,
            hosts_are_added_and_replaced,
            other_computers_log_in,
        ):
            since = time.monotonic()
            step(world)
            world.await_end_of_ssh()
            print(f"one_computer: {step.__name__} passed in {time.monotonic() - since:.0f} s")


if __name__ == "__main__":
    main(*sys.argv[1:])
