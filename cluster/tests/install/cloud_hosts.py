"""Runs `init --on` against machines as cloud providers deliver them, from a computer that reaches only SSH.

Usage: cloud_hosts.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import json
import shutil
import sys
from pathlib import Path

from guide import Host, create_ssh_key, download
from hosts import failure
from machines import Site, run

INIT = "registryctl init --on root@10.0.0.1,root@10.0.0.2 --package"
# Holds the lock of apt's lists as `apt-get update` does after a first boot, until some time after the package has arrived.
OTHER_APT = """
import fcntl, glob, time
lock = open("/var/lib/apt/lists/lock", "w")
fcntl.lockf(lock, fcntl.LOCK_EX)
while not glob.glob("/var/lib/flux-package.*/usr"):
    time.sleep(0.1)
time.sleep(12)
"""


def new_host(site: Site, number: int, packages: str) -> Host:
    """Boots a machine that has no package lists, ignores recommendations, and has a mirror with only logrotate."""
    host = Host(site, number, packages)
    mirror = host.root / "srv/mirror"
    shutil.copytree(download(site, "logrotate"), mirror)
    (mirror / "Packages").write_bytes(run("dpkg-scanpackages", ".", cwd=mirror, capture_output=True).stdout)
    host.run("""rm -rf flux_*.deb /var/lib/apt/lists/*; echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/fast
        echo 'deb [trusted=yes] copy:/srv/mirror ./' >/etc/apt/sources.list""")
    # Like the anchor address of DigitalOcean, it is on a private network that no other machine reaches.
    script = f"ip link add anchor up type bridge; ip address add 10.19.0.{number}/16 dev anchor"
    run("ip", "netns", "exec", host.namespace, "sh", "-ec", script)
    return host


def repack(computer: Host, name: str, edit: str) -> None:
    """Writes the package `name`, whose control file the `sed` command `edit` has changed."""
    computer.run(f"""dpkg-deb --raw-extract flux_*.deb unpacked; sed -i '{edit}' unpacked/DEBIAN/control
        dpkg-deb -Znone --build unpacked {name} >/dev/null; rm -r unpacked""")


def logins(hosts: list[Host]) -> list[int]:
    return [int(host.output("journalctl -q -u ssh | grep -c Accepted")) for host in hosts]


def init_needs_no_help(computer: Host, hosts: list[Host]) -> None:
    repack(computer, "newer-systemd.deb", "s/systemd (>= 252)/systemd (>= 999)/")
    output = failure(computer, f"{INIT} newer-systemd.deb --network 10.0.0.0/24")
    assert "systemd (>= 999)" in output and "no host was changed" in output, output

    (hosts[1].root / "root/other_apt.py").write_text(OTHER_APT)
    hosts[1].run("while [ -e /var/lib/flux-package.* ]; do sleep 0.1; done; systemd-run -q python3 /root/other_apt.py")
    subject = ["-subj", "/CN=authority", "-keyout", "/dev/null", "-out", computer.root / "root/ca.pem"]
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", *subject, capture_output=True)
    acme = "--acme-email ops@example.com --acme-directory https://127.0.0.1:14000/dir --acme-ca-file ca.pem"
    # The exit code is that of `doctor`.
    output = computer.run(f"{INIT} flux_*.deb {acme} 2>&1 || [ $? = 1 ]")
    assert "10.19.0.0/16 does not connect the hosts" in output and "waiting for another apt" in output, output
    assert output.count("warning: cannot install keepalived") == len(hosts), output
    listed = json.loads(computer.run("registryctl hosts -o json"))["hosts"]
    assert [host["address"] for host in listed] == [host.address for host in hosts]
    for host in hosts:
        host.run("command -v logrotate")
        assert host.run("cat /etc/flux/balancer/acme-ca") == computer.run("cat ca.pem")


def commands_share_one_login(computer: Host, hosts: list[Host]) -> None:
    for settings in ("", r"ControlMaster auto\nControlPath ~/.ssh/%%C\nControlPersist 5\n"):
        computer.end_ssh_connections()
        computer.run(f"cp .ssh/config config; printf '{settings}' >>.ssh/config")
        before = logins(hosts)
        computer.run("for i in 1 2 3 4; do registryctl hosts & jobs[i]=$!; done; for job in ${jobs[*]}; do wait $job; done")
        computer.run("registryctl hosts; registryctl backup saved --on all 2>&1; registryctl backup --on all 2>&1")
        if settings:
            computer.run("ssh root@10.0.0.1 true")
        assert logins(hosts) == [count + 1 for count in before], (settings, before, logins(hosts))
        computer.run("mv config .ssh")


def upgrade_returns_to_an_older_package(computer: Host, hosts: list[Host]) -> None:
    repack(computer, "older.deb", "s/^Version: .*/&~older/")
    computer.run("registryctl upgrade --on host-2 --package older.deb 2>&1")
    assert hosts[1].run("dpkg-query --show flux").endswith("~older")


def refused_forwarding_is_explained(computer: Host, hosts: list[Host]) -> None:
    for host in hosts:
        host.run("echo 'DisableForwarding yes' >/etc/ssh/sshd_config.d/hardened.conf; systemctl restart ssh")
    computer.end_ssh_connections()
    # A node that has restarted was refused for another reason within the last minute.
    computer.run("rm -f /tmp/flux-ssh-0/*.refusal")
    assert "`DisableForwarding no`" in (output := failure(computer, "registryctl hosts")), output
    for host in hosts:
        host.run("rm /etc/ssh/sshd_config.d/hardened.conf; systemctl restart ssh")
    computer.run("registryctl hosts")


def main(base: str, work: str, packages: str) -> None:
    create_ssh_key(Path(work))
    with Site(base, work) as site:
        computer = Host(site, 100, packages)
        computer.run("dpkg --force-unsafe-io -i flux_*.deb 2>&1")
        run("ip", "-n", computer.namespace, "rule", "add", "to", "10.0.0.0/28", "ipproto", "tcp", "dport", "23-65534", "prohibit")
        hosts = [new_host(site, number, packages) for number in (1, 2)]
        for step in (init_needs_no_help, commands_share_one_login, upgrade_returns_to_an_older_package, refused_forwarding_is_explained):
            step(computer, hosts)
            print(f"cloud_hosts: {step.__name__} passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
