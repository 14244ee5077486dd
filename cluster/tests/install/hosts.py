"""Follows the steps of docs/reference/hosts.md on Debian machines that run systemd, with Pebble as the certificate authority.

Usage: hosts.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import json
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from guide import HOSTS, Host, steps, under_load
from machines import Site, eventually, run

PEBBLE = Path(__file__).parents[2] / "testkit" / "scripts" / "pebble.sh"
AUTHORITY = "10.0.0.53"
SITE = "shop.example.com"
SERVER = """#!/usr/bin/python3
import os, sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
class Handler(BaseHTTPRequestHandler):
    wbufsize = -1
    def do_GET(self):
        body = " ".join(["VERSION", *sys.argv[1:]]).encode()
        self.send_response(200 if self.path == "/health" else STATUS)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)
    def log_message(self, *args):
        pass
ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"""


class Internet:
    """What the hosts find around them: the certificate authority, and DNS for the site."""

    def __init__(self, site: Site) -> None:
        self.files = site.work / "pebble"
        self.inside = ["ip", "netns", "exec", site.network("pebble", AUTHORITY)]
        command = [*self.inside, str(PEBBLE), str(self.files), AUTHORITY, "80"]
        pebble = site.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        assert pebble.stdout and pebble.stdout.readline() == "ready\n"
        record = json.dumps({"host": SITE, "addresses": ["10.0.0.1"]})
        run(*self.inside, "curl", "-fsS", "--noproxy", "*", "-d", record, f"http://{AUTHORITY}:8055/add-a")

    def host(self, site: Site, number: int, packages: str) -> Host:
        """Returns a machine that has the package's file and three versions of the program, of which v3 fails every request."""
        host = Host(site, number, packages)
        (host.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n10.0.0.1 {SITE}\n")
        (host.root / "etc/resolv.conf").write_text(f"nameserver {AUTHORITY}\n")
        for name in ("ca.pem", "root.pem"):
            shutil.copy(self.files / name, host.root / "root" / f"pebble-{name}")
        for version, status in (("v1", "200"), ("v2", "200"), ("v3", "500")):
            program = host.root / "srv/web" / version / "server"
            program.parent.mkdir(parents=True)
            program.write_text(SERVER.replace("VERSION", version).replace("STATUS", status))
            program.chmod(0o755)
        return host


def script(place: str, command: str) -> str:
    """Returns the guide's block for `place` that has `command`."""
    return next(text for _, text in steps(place, page=HOSTS) if command in text).strip()


def url(number: int) -> str:
    """Returns curl's arguments for the site at one host."""
    return f"--cacert /root/pebble-root.pem --resolve {SITE}:443:10.0.0.{number} https://{SITE}/"


def await_version(host: Host, number: int, version: str) -> None:
    eventually(f"host {number} serves {version} over HTTPS", lambda: host.output(f"curl -fs {url(number)}") == version, 120)


def invitation_in(output: str) -> str:
    found = re.search(r"registryctl join (\S+)$", output)
    assert found, f"the output does not end with the join command:\n{output}"
    return found[1]


def add(host: Host, invitation: str) -> None:
    """The three commands of a host that joins."""
    host.run(script("every host", "apt-get"))
    print(host.run(script("each other host", "join").replace("INVITATION", invitation) + " 2>&1"))
    host.run(script("every host", "registryctl install"))


def nodes(host: Host) -> dict[str, str]:
    return {one["name"]: one["node_state"] for one in json.loads(host.run("registryctl hosts -o json"))["hosts"]}


def failure(host: Host, command: str) -> str:
    """Returns the output of a command that must fail."""
    return host.run(f"if {command} 2>&1; then false; fi")


def check_failure(host: Host, command: str) -> None:
    """An `init` or a `join` whose balancer does not start undoes everything."""
    state = "find /etc/flux /etc/systemd/system /var/lib/flux-* -type f -o -type l 2>/dev/null | sort | xargs -r md5sum"
    host.run("mkdir -p /run/systemd/system/flux-balancer.service.d")
    fault = "/run/systemd/system/flux-balancer.service.d/fault.conf"
    host.run(f"printf '[Service]\\nExecStartPre=false\\n' >{fault}")
    before = host.output(state)
    assert "cannot start flux-balancer" in failure(host, command)
    assert host.output(state) == before
    assert host.output("systemctl list-units --plain --no-legend --state=active,activating 'flux-*'") == ""
    host.run(f"rm {fault}")


def kill_and_repeat(host: Host, command: str) -> str:
    """Kills `command` at each stage of a new host, repeats it to its end, and returns the last output."""
    for stage in (
        "[ -e /etc/flux/host.json ]",
        "[ -e /etc/flux/registry/node-key.pem ]",
        "[ -e /var/lib/flux-registry/data ]",
        "systemctl is-enabled -q flux-balancer",
    ):
        wait = f"until {stage} || ! kill -0 $!; do :; done"
        host.output(f"cd /root; {command} & {wait}; kill -KILL $!")
    output = host.run(command + " 2>&1")
    assert "continuing an interrupted" in output, output
    units = "flux-registry flux-balancer flux-balancer.socket flux-refresh.timer"
    assert host.output(f"systemctl is-active {units}; systemctl is-enabled {units}").split() == 4 * ["active"] + 4 * ["enabled"]
    assert host.output("find /etc/flux /var/lib/flux-registry -name '*.partial'") == ""
    return output


def check_services(host: Host) -> None:
    """Arguments arrive as they were given, a failed change keeps the old copy, and a failed first start leaves nothing."""
    flags = """--route other.example.com --meta 'note=two "words"' --version v1"""
    install = f"registryctl install other {flags} -- /srv/web/v1/server"
    # A command that was killed while its program was starting is replaced.
    host.run("registryctl install other -- sleep 600 >/dev/null &")
    eventually("the unit starts", lambda: host.unit("flux-run@other", "ActiveState") == "activating")
    host.run("kill -KILL $!")
    output = host.run(install + """ 'a "b"' '$HOME' '%i' 'c\\d' '$PORT' 2>&1""")
    assert re.search("warning: .*certificate", output), output
    [instance] = json.loads(host.run("registryctl instances other -o json"))["instances"]
    assert instance["metadata"]["note"] == 'two "words"', instance
    assert host.output(f"curl -fs {instance['url']}") == f"""v1 a "b" $HOME %i c\\d {instance["port"]}"""
    host.run(install)
    assert "unchanged" in host.run(install)
    assert "exit status: 1" in failure(host, f"registryctl install other {flags} -- false")
    assert "unchanged" in host.run(install)

    # Another routed host needs a new token and no restart. Dropping --follow needs a restart.
    process = host.unit("flux-run@other", "MainPID")
    assert "previous token" in host.run(install.replace("--route", "--route more.example.com --route") + " 2>&1")
    assert "more.example.com" in host.run("registryctl routes other")
    assert host.unit("flux-run@other", "MainPID") == process
    host.run("registryctl install other -- /srv/web/v2/server")
    assert host.run("registryctl token list").count("other.host-") == 1
    host.run("registryctl uninstall other")
    assert "cannot start flux-run@other" in failure(host, "registryctl install other -- false")
    assert host.output("ls /etc/flux/services").split() == ["web.env", "web.token"]
    assert "other" not in host.run("registryctl token list; registryctl instances")
    assert host.output("systemctl list-units --plain --no-legend --state=active,activating 'flux-run@other*'") == ""


def follow_guide(site: Site, packages: str) -> None:
    internet = Internet(site)
    first, second, third, fourth = (internet.host(site, number, packages) for number in (1, 2, 3, 4))
    first.run(script("every host", "apt-get"))
    init = script("the first host", "init") + f" --acme-directory https://{AUTHORITY}:14000/dir --acme-ca-file pebble-ca.pem"
    check_failure(first, init)
    output = first.run(init)
    print(output)
    invitation = invitation_in(output)
    print(first.run(script("every host", "registryctl install") + " 2>&1"))
    await_version(first, 1, "v1")
    assert invitation_in(first.run(init)) == invitation

    def grow_to_three() -> None:
        add(second, invitation)
        assert nodes(first) == {"host-1": "voter", "host-2": "learner"}
        third.run(script("every host", "apt-get"))
        check_failure(third, first.run("registryctl invite"))
        assert nodes(first) == {"host-1": "voter", "host-2": "learner"}
        add(third, invitation)
        assert set(nodes(first).values()) == {"voter"}

    def deploy_a_good_version() -> None:
        print(second.run(script("any node", "deploy") + " --hold 2s"))

    def deploy_a_broken_version() -> None:
        command = script("any node", "deploy").replace("v2", "v3")
        print(second.run(f"status=0; {command} --hold 5s 2>&1 || status=$?; test $status = 7"))

    def replace_a_dead_host() -> None:
        site.set_link("10.0.0.1", "down")
        add(fourth, invitation_in(second.run(script("a remaining node", "hosts remove"))))
        assert nodes(fourth) == {"host-2": "voter", "host-3": "voter", "host-4": "voter"}

    under_load(first, url(1), grow_to_three)
    for number in (2, 3):
        await_version(second, number, "v1")
    for action in (deploy_a_good_version, deploy_a_broken_version):
        under_load(second, url(3), action)
        await_version(second, 2, "v2")
    print(first.run("registryctl hosts; registryctl doctor"))
    check_services(third)
    first.run("systemctl start flux-refresh.service; grep -q 10.0.0.3 /etc/flux/client.env; systemctl is-active flux-refresh.timer")
    under_load(second, url(3), replace_a_dead_host)
    await_version(second, 4, "v2")

    def return_as_a_new_host() -> None:
        site.set_link("10.0.0.1", "up")
        assert "if this host was removed" in failure(first, script("every host", "registryctl install"))
        add(first, invitation_in(second.run("registryctl invite --roles node,balancer,services")))
        assert nodes(first)["host-1"] == "learner"
        await_version(second, 1, "v2")
        assert len(json.loads(first.run("registryctl instances web -o json"))["instances"]) == 4

    under_load(second, url(3), return_as_a_new_host)

    files = "/etc/flux/*.token /etc/flux/*/*.token /etc/flux/balancer/seal.key"
    for host in (first, second, third, fourth):
        journal = host.output("journalctl -o cat")
        assert "flux" in journal and not any(secret in journal for secret in [invitation, *host.run(f"cat {files}").split()])


def killed_commands(site: Site, packages: str) -> None:
    first, second = (Host(site, number, packages) for number in (1, 2))
    for host in (first, second):
        host.run(script("every host", "apt-get"))
    invitation = invitation_in(kill_and_repeat(first, "registryctl init"))
    kill_and_repeat(second, f"registryctl join {invitation}")
    assert nodes(second) == {"host-1": "voter", "host-2": "learner"}
    assert [one["used"] for one in json.loads(first.run("registryctl hosts -o json"))["invitations"]] == [1]

    second.run("apt-get purge -y flux")
    second.run(script("every host", "apt-get") + f"; registryctl join {invitation}")

    # The host that is removed is alive, and has the only voter.
    second.run("registryctl hosts remove host-1")
    assert nodes(second) == {"host-2": "voter"}


def first_node_fails_after_the_joins(site: Site, packages: str) -> None:
    first, *others = hosts = [Host(site, number, packages) for number in (1, 2, 3)]
    for host in hosts:
        host.run(script("every host", "apt-get"))
    invitation = invitation_in(first.run("registryctl init"))
    first.run("systemctl stop flux-refresh.timer")
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda host: host.run(f"registryctl join {invitation}; systemctl stop flux-refresh.timer"), others))

    def have_all_addresses() -> bool:
        return all(host.run("grep ^REGISTRY_ENDPOINTS /etc/flux/client.env").count("https") == 3 for host in hosts)

    eventually("the hosts have all addresses", have_all_addresses, 20)
    first.run("systemctl stop flux-registry; registryctl services")
    first.run("sed -i '/^REGISTRY_ENDPOINTS/s/,.*//' /etc/flux/client.env; systemctl start flux-registry")
    eventually("a host whose node was stopped catches up", have_all_addresses, 20)

    first.run("registryctl hosts remove host-3")
    failure(others[1], "systemctl start flux-refresh.service")
    others[1].run("registryctl reset --yes")
    for host in hosts:
        assert host.output("systemctl list-units --failed --no-legend 'flux-*'") == ""


def start_supervisor_from(host: Host, service: str, program: str) -> None:
    """Makes the service's unit start `program` in place of /usr/bin/registryctl."""
    drop_in = f"/run/systemd/system/flux-run@{service}.service.d/program.conf"
    host.run(f"""mkdir -p "$(dirname {drop_in})"
        printf '[Service]\\nExecStart=\\n' >{drop_in}
        sed -n 's|^ExecStart=/usr/bin/registryctl|ExecStart=@{program} registryctl|p' /usr/lib/systemd/system/flux-run@.service >>{drop_in}""")


def prevent_handover(host: Host, service: str) -> None:
    """Makes `upgrade` restart the service's unit. It asks only a process with the name `registryctl` to hand over."""
    host.run("ln -sf /usr/bin/registryctl /usr/local/bin/supervisor")
    start_supervisor_from(host, service, "/usr/local/bin/supervisor")


def upgrade_keeps_the_last_copy(site: Site, packages: str) -> None:
    """The upgrade restarts the node first, so the leader has yet to learn that the other host's copy is missing."""
    first, second = hosts = [Host(site, number, packages) for number in (1, 2)]
    for host in hosts:
        host.run(script("every host", "apt-get"))
    prevent_handover(first, "web")
    second.run(f"registryctl join {invitation_in(first.run('registryctl init'))}")
    for host in hosts:
        (host.root / "srv/server").write_text(SERVER.replace("VERSION", "v1").replace("STATUS", "200"))
        host.run("chmod 755 /srv/server; registryctl install web --version v1 -- /srv/server")
    second.run("systemctl stop flux-run@web")
    supervisor = first.unit("flux-run@web", "MainPID")
    first.run("dpkg -i flux_*.deb")
    output = failure(first, "registryctl upgrade --deadline 15s")
    assert "only --force restarts its last working copy" in output, output
    assert first.unit("flux-run@web", "MainPID") == supervisor

    # In a terminal, the result replaces the progress line.
    output = first.run("systemctl restart flux-registry; TERM=xterm script -qec 'registryctl services' /dev/null")
    assert "\x1b[KSERVICE" in output and "10.0.0.2: its supervisor is stopped" in output, repr(output)


def main(base: str, work: str, packages: str) -> None:
    for test in (follow_guide, killed_commands, first_node_fails_after_the_joins, upgrade_keeps_the_last_copy):
        # The machines need no ssh keys.
        (Path(work) / test.__name__ / "ssh").mkdir(parents=True)
        with Site(base, Path(work) / test.__name__) as site:
            test(site, packages)
        print(f"install: {test.__name__} passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
