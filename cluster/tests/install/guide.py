"""Follows docs/reference/manual-operation.md on Debian machines that run systemd, then operates the installed services.

Usage: guide.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from machines import PATH, Site, enter, eventually, first_child, run, stop

GUIDE = Path(__file__).parents[3] / "docs" / "guides" / "install.md"
HOSTS = GUIDE.parents[1] / "reference" / "hosts.md"
MANUAL = GUIDE.parents[1] / "reference" / "manual-operation.md"
# Podman needs these in a machine.
PODMAN_PRIVILEGES = ("--capability=all", "--system-call-filter=add_key keyctl bpf")


def steps(*places, page=MANUAL):
    """Returns the guide's commands for these places, as (place, script). A block's first line names its place."""
    blocks = re.findall(r"```sh\n# On ([^\n]+), as root\n(.*?)```", page.read_text(), re.DOTALL)
    found = [(place, script) for place, script in blocks if place in places]
    assert {place for place, _ in found} == set(places), f"the guide has no commands for one of {places}"
    return found


def recipe(framework: str) -> str:
    """Returns the flags and the command that docs/guides/frameworks.md has for `install`."""
    page = GUIDE.with_name("frameworks.md").read_text()
    [(command, flags)] = re.findall(rf"(?m)^\| {re.escape(framework)} \| `(.+?)` \| `(.+?)`", page)
    return f"{flags} -- {command}"


def download(site: Site, package: str) -> str:
    """Returns a directory with a Debian package and the dependencies that the machines lack."""
    return subprocess.check_output([Path(__file__).with_name("download.sh"), site.base, package], text=True).strip()


class Host:
    """A booted machine with one root shell, whose variables and directory last between scripts."""

    def __init__(self, site, number, packages, *nspawn_flags):
        self.name, self.address = f"host-{number}", f"10.0.0.{number}"
        self.root = site.root(self.name)
        (self.root / "etc/hostname").write_text(self.name)
        # The machine reaches no package repository.
        (self.root / "etc/apt/apt.conf.d/90offline").write_text('APT::Install-Recommends "false";\n')
        shutil.copytree(packages, self.root / "root", dirs_exist_ok=True)
        shutil.copytree(site.work / "ssh", self.root / "root/.ssh", dirs_exist_ok=True)
        self.namespace = site.network(self.name, self.address)
        self.site, self.nspawn_flags = site, nspawn_flags
        self.boot()
        site.push(self.print_journal_on_failure)

    def boot(self):
        """Starts the machine. It exits at a reboot, so that needs this call too."""
        self.machine = self.site.spawn(self.name, self.root, self.namespace, "--boot", *self.nspawn_flags)
        self.enter = enter(eventually(f"{self.name} starts", lambda: first_child(self.machine)))
        eventually(f"{self.name} boots", lambda: self.output("systemctl is-active ssh") == "active")
        self.shell = subprocess.Popen([*self.enter, "bash", "-e"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.run("cd /root")

    def shut_down(self, command="poweroff"):
        # systemd stops the remaining processes, and this one's parent would then never reap it.
        self.shell.communicate()
        self.output(f"systemctl {command}")
        self.machine.wait(180)

    def reboot(self):
        self.shut_down("reboot")
        self.boot()

    def lose_power(self):
        self.site.set_link(self.address, "down")
        stop(self.machine)

    def run(self, script):
        """Runs `script` in the shell, and returns its output. Fails at its first failed command."""
        (self.root / "root/step.sh").write_text(script)
        self.shell.stdin.write(". /root/step.sh </dev/null; echo; echo STEP-DONE\n")
        self.shell.stdin.flush()
        lines = []
        for line in self.shell.stdout:
            if line == "STEP-DONE\n":
                return "".join(lines).strip()
            lines.append(line)
        raise AssertionError(f"failed on {self.name}:\n{script}\nOutput:\n{''.join(lines)}")

    def output(self, command):
        """Runs `command` outside the shell, and returns its output even if it fails."""
        return subprocess.run([*self.enter, "sh", "-c", command], capture_output=True, text=True, check=False).stdout.strip()

    def unit(self, name, key):
        return self.output(f"systemctl show --value -p {key} {name}")

    def end_ssh_connections(self) -> None:
        """Ends the connections that `registryctl` keeps open, so that its next command logs in anew."""
        self.run("""for socket in /tmp/flux-ssh-0/*; do [ ! -S "$socket" ] || ssh -q -S "$socket" -O exit any || true; done
            while [ -n "$(find /tmp -path '/tmp/flux-ssh-0/*' -type s)" ]; do sleep 0.05; done""")

    def serve_https(self, *names: str) -> None:
        """Gives the balancer a listener on port 443, with a certificate for `names` that curl trusts."""
        cert, key = "etc/flux/balancer/site.pem", "etc/flux/balancer/site.key"
        subject = ["-subj", "/CN=site", "-addext", "subjectAltName=" + ",".join(f"DNS:{name}" for name in names)]
        files = ["-keyout", self.root / key, "-out", self.root / cert]
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", *files, *subject)
        config = self.root / "etc/flux/balancer.yaml"
        listener = {"address": "0.0.0.0:443", "tls": {"certificates": [{"cert": f"/{cert}", "key": f"/{key}"}]}}
        config.write_text(config.read_text().replace("\nlisteners:\n", f"\nlisteners:\n  - {json.dumps(listener)}\n"))
        self.run(f"chown flux-balancer /{key}; echo cacert=/{cert} >/root/.curlrc; systemctl restart flux-balancer")

    def print_journal_on_failure(self, failure, *_):
        if failure:
            print(f"--- {self.name}\n{self.output('journalctl -n 60 -o cat -u flux-*')}")


def under_load(host, url, action):
    """Runs `action` while `host` sends requests to `url`, and fails if one of them does."""
    request = f"curl -s -m 30 -o /dev/null -w '%{{http_code}}\\n' {url}"
    log, stop_file = host.root / "root/statuses", host.root / "root/stop"

    def wait_for_requests():
        count = len(log.read_text().split())
        eventually("more requests", lambda: len(log.read_text().split()) >= count + 5)

    with log.open("w") as output:
        loop = f"for i in $(seq 20000); do [ -e /root/stop ] && break; {request}; done"
        load = subprocess.Popen([*host.enter, "sh", "-c", loop], stdout=output)
    try:
        wait_for_requests()
        action()
        wait_for_requests()
    finally:
        stop_file.touch()
        load.wait(60)
        stop_file.unlink()
    statuses = log.read_text().split()
    assert set(statuses) == {"200"}, f"{action.__name__}: {len(statuses)} requests got {set(statuses)}"
    print(f"{action.__name__}: {len(statuses)} requests, none failed")


def three_hosts(site, packages):
    hosts = [Host(site, number, packages) for number in (1, 2, 3)]
    first, second, third = hosts
    output = ""
    for place, script in steps("every host", "the first host"):
        for number, host in enumerate(hosts if place == "every host" else [first], 1):
            output = host.run(script.replace("n=1 ", f"n={number} "))
    assert output.startswith("# flux\n"), f"the last step did not print the proxied file:\n{output}"
    print(output)

    status = "curl -s -o /dev/null -w %{http_code} --cacert /etc/flux/ca.pem "
    assert first.output(status + "https://10.0.0.2:8081/v1/instances") == "401"
    assert first.output(status + "https://10.0.0.2:8081/ui/") == "200"
    assert first.output(status + "http://127.0.0.1:8060/metrics") == "401"
    assert first.output(status + "http://10.0.0.2/metrics") == "404"

    assert {f"host-{n}" for n in (1, 2, 3)} <= set(first.run("registryctl balancers").split())

    def urls():
        return set(re.findall(r"http://10\.0\.0\.1:\d+", first.run("registryctl instances web")))

    def replace_the_service():
        old = urls()
        first.run("systemctl reload flux-run@web")
        assert (now := urls()) and not now & old, "the reload returned before the replacement had ended"

    def fail_to_replace_the_service() -> None:
        old, env = urls(), first.root / "etc/flux/services/web.env"
        settings = first.run("cat /etc/flux/services/web.env")
        first.run("echo COMMAND=false >>/etc/flux/services/web.env; if systemctl reload flux-run@web; then false; fi")
        reason = "keeps serving: the new copy ended (exit status: 1)"
        eventually("the journal has the reason", lambda: reason in first.output("journalctl -o cat -u flux-run@web"))
        assert reason in first.unit("flux-run@web", "StatusText")
        assert (first.unit("flux-run@web", "ActiveState"), urls()) == ("active", old)
        env.write_text(settings + "\n")

    def upgrade_the_balancer():
        old = third.unit("flux-balancer", "MainPID")
        third.run("apt-get install -y --reinstall ./flux_*.deb; systemctl kill --kill-whom=main -s USR2 flux-balancer")
        eventually("the old balancer exits", lambda: not third.output(f"ls /proc/{old}"), 90)
        assert third.unit("flux-balancer", "ActiveState") == "active"
        assert third.unit("flux-balancer", "NRestarts") == "0"

    def reload_and_restart():
        for action in ("reload", "restart"):
            third.run(f"systemctl {action} flux-registry; systemctl {action} flux-balancer")

    for action in (fail_to_replace_the_service, replace_the_service, upgrade_the_balancer, reload_and_restart):
        under_load(second, "http://10.0.0.3/README.md", action)

    for unit in ("flux-registry", "flux-balancer", "flux-run@web"):
        check_watchdog(first, unit)
    check_restart_after_panic(first)
    check_restart_rules(second)


def check_restart_after_upgrade(host: Host) -> None:
    """A restart lets a balancer that was upgraded in place finish a slow request."""
    old = host.unit("flux-balancer", "MainPID")
    host.run(f"kill -USR2 {old}")
    eventually("the old balancer exits", lambda: not host.output(f"ls /proc/{old}"), 90)
    host.run("""
        systemctl kill -s STOP flux-run@web
        curl -fsS -m 30 -o /dev/null http://127.0.0.1/README.md & request=$!
        (sleep 1.5; systemctl kill -s CONT flux-run@web) &
        sleep 0.5
        systemctl restart flux-balancer
        wait $request
    """)


def check_watchdog(host, unit):
    before = host.unit(unit, "WatchdogTimestampMonotonic")
    eventually(f"{unit} notifies the watchdog", lambda: host.unit(unit, "WatchdogTimestampMonotonic") != before)
    assert host.unit(unit, "NRestarts") == "0"


def check_restart_after_panic(host: Host) -> None:
    """A program that exits with 2, as a Go program does after a panic, is restarted."""
    unit = "flux-run@panics"
    host.run("""
        registryctl token create panics --grant register:panics --out /etc/flux/services/panics.token
        echo 'COMMAND=ls /no-such-file' >/etc/flux/services/panics.env
        systemctl start flux-run@panics
    """)
    assert host.unit(unit, "StatusText").startswith("failed: exited with 2")
    eventually("a restart", lambda: host.output(f"journalctl -u {unit}").count("started process") > 1)
    host.run(f"systemctl stop {unit}")


def check_restart_rules(host):
    """A crash is followed by a restart, and invalid settings are not."""
    unit = "flux-registry"
    host.run(f"systemctl kill -s KILL {unit}")
    eventually("a restart", lambda: (host.unit(unit, "NRestarts"), host.unit(unit, "ActiveState")) == ("1", "active"))
    host.run(f"echo 'no-such-key: 1' >>/etc/flux/registry-node.yaml; if systemctl reload {unit}; then false; fi")
    assert host.unit(unit, "ActiveState") == "active"
    host.output(f"systemctl restart {unit}")
    assert (host.unit(unit, "ActiveState"), host.unit(unit, "ExecMainStatus")) == ("failed", "78")


def one_host(site, packages):
    host = Host(site, 11, packages)
    for _, script in steps("a single host"):
        host.run(script)
    host.run(next(script for _, script in steps("the first host") if "flux-run@web" in script))
    assert "existing installation" in host.output("registryctl init 2>&1")
    assert host.run("curl -fsS http://127.0.0.1/README.md").startswith("# flux\n")
    check_restart_after_upgrade(host)

    # Only a release package needs DEBUG_CLUSTER, and only it takes its commit from git.
    default = "[0-9a-f]{7,}" if os.environ.get("DEBUG_CLUSTER") else "debug build"
    commit = re.escape(os.environ.get("FLUX_COMMIT", "")) or default
    for program in ("registry-node", "balancer", "registryctl", "flux-cluster"):
        name = program.removeprefix("flux-")
        assert re.match(rf"{name} \d+\.\d+\.\d+ \({commit}\)$", host.run(f"{program} --version"))
        host.run(f"ls /usr/share/man/man1/{program}.1* /usr/share/bash-completion/completions/{program}")
        sections = run("readelf", "-S", host.root / "usr/bin" / program, capture_output=True, text=True).stdout
        assert ".text" in sections and ".debug_line" not in sections, f"{program} is not stripped"

    assert {"procps", "systemd (>= 252)"} <= set(host.run("dpkg-query -W -f '${Depends}' flux").split(", "))
    assert host.run("dpkg-query -W -f '${Recommends}' flux") == "ca-certificates, keepalived, libnss-systemd, logrotate, nftables"
    host.run("apt-get purge -y flux; test -s /etc/flux/ca/root.token; test -d /var/lib/flux-registry/data")
    assert host.output("systemctl list-units --plain --no-legend --state=active 'flux-*'") == ""


def tarball(site, packages):
    host = Host(site, 12, packages)
    host.run("sha256sum -c SHA256SUMS")
    for _, script in steps("a host without the package", page=GUIDE):
        host.run(script)
    host.run("systemctl start flux-registry")
    eventually("the node is ready", lambda: host.output("curl -fs --cacert /etc/flux/ca.pem https://localhost:8081/readyz"))


def image_build(site, packages):
    """Installs the package as an image builder does, in a chroot without /proc or a running systemd."""
    root = site.root("image")
    [package] = Path(packages).glob("flux_*.deb")
    shutil.copy(package, root / "flux.deb")
    run("chroot", root, "sh", "-ec", "test ! -e /proc/self; dpkg --install /flux.deb", env={"PATH": PATH})


def create_ssh_key(work: Path) -> None:
    """Lets root on each host log in to the others."""
    ssh = work / "ssh"
    ssh.mkdir(mode=0o700)
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", ssh / "id_ed25519")
    shutil.copy(ssh / "id_ed25519.pub", ssh / "authorized_keys")
    (ssh / "config").write_text("StrictHostKeyChecking accept-new\nLogLevel ERROR\n")


def main(base, work, packages):
    create_ssh_key(Path(work))
    for test in (image_build, one_host, tarball, three_hosts):
        with Site(base, work) as site:
            test(site, packages)
        print(f"install: {test.__name__} passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
