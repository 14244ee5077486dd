"""Hosts that have keepalived and one uploaded service, for the tests of the floating address and of `doctor`."""

import json

from guide import Host, download
from hosts import SERVER, SITE, invitation_in
from machines import Site, eventually, run

INSTALL = f"registryctl install web --on all --upload v1 --version v1 --directory '/srv/web/{{version}}' --route {SITE} -- ./server"


def new_host(site: Site, number: int, packages: str) -> Host:
    """Boots a machine, and installs the packages."""
    mounts = [f"--bind-ro={download(site, package)}:/mnt/{package}" for package in ("keepalived", "nftables")]
    # Both change the machine's own network namespace.
    host = Host(site, number, packages, "--capability=CAP_NET_ADMIN", *mounts)
    host.run("DEBIAN_FRONTEND=noninteractive dpkg --force-unsafe-io -i flux_*.deb /mnt/*/*.deb")
    return host


def join(first: Host, host: Host) -> None:
    host.run(f"registryctl join {invitation_in(first.run('registryctl invite'))}")


def write_release(operator: Host, version: str) -> None:
    program = operator.root / "root" / version / "server"
    program.parent.mkdir()
    posts = "    def do_POST(self):\n        self.rfile.read(int(self.headers['Content-Length']))\n        self.do_GET()\n"
    text = SERVER.replace("VERSION", version).replace("STATUS", "200")
    program.write_text(text.replace("    def log_message", f"{posts}    def log_message"))
    program.chmod(0o755)


def holders(hosts: list[Host], address: str) -> list[Host]:
    return [host for host in hosts if run("ip", "-n", host.namespace, "address", "show", "to", address, capture_output=True).stdout]


def findings(operator: Host) -> list[dict[str, str]]:
    """Returns the warnings and problems of `doctor`."""
    report = json.loads(operator.output("registryctl doctor -o json"))
    return [finding for finding in report["findings"] if finding["severity"] != "ok"]


def await_finding(operator: Host, message: str) -> dict[str, str]:
    return eventually(f"doctor says: {message}", lambda: next((it for it in findings(operator) if message in it["message"]), None), 90)


def await_no_finding(operator: Host) -> None:
    try:
        eventually("doctor finds nothing", lambda: not findings(operator), 120)
    except AssertionError as error:
        raise AssertionError(findings(operator)) from error
