"""Checks on a machine with systemd that services cannot reach into each other, and what the balancer's sockets admit.

Usage: isolation.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import json
import sys
from pathlib import Path

from guide import Host
from machines import Site, eventually

EVERYTHING = ["arguments", "data", "reload", "signal", "token", "variables"]

# /append adds a byte to the service's data and returns all of it. /reach/NAME/PID lists what it can use of that service.
SERVER = """#!/usr/bin/python3
import os, subprocess
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
def reach(name, pid):
    token, data = f"/run/credentials/flux-run@{name}.service/token", f"flux-run/{name}/data"
    attempts = {
        "arguments": f"cat /proc/{pid}/cmdline",
        "data": f"cat /proc/{pid}/cwd/data || cat /var/lib/{data} || cat /var/lib/private/{data}",
        "reload": f"! registryctl reload {pid} -- --invalid 2>&1 | grep 'only root and the user'",
        "signal": f"kill -0 {pid}",
        "token": f"cat /proc/{pid}/root{token} || cat {token} || cat /etc/flux/services/{name}.token",
        "variables": f"cat /proc/{pid}/environ || cat /etc/flux/services/{name}.env",
    }
    return " ".join(what for what, how in attempts.items() if not subprocess.run(how, shell=True, capture_output=True).returncode)
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        verb, *words = self.path[1:].split("/")
        body = self.headers.get("X-Forwarded-For", "")
        if verb == "reach":
            body = reach(*words)
        elif verb == "append":
            body = subprocess.getoutput("printf x >>data && cat data")
        elif verb == "readable":
            body = subprocess.getoutput("find /etc/flux /var/lib/flux-[rb][ea]* -type f -readable -printf '%f ' 2>/dev/null")
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body.encode())
    def log_message(self, *args):
        pass
ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"""

# Stands in for a container engine.
ENGINE = """#!/bin/sh
case $1 in
run) echo $$ >pid; exec /srv/server ;;
stop) kill "$(cat pid)" ;;
esac
"""


def get(host: Host, service: str, path: str) -> str:
    """Sends a request to the copy that runs. One that was killed may still be registered."""
    instances = json.loads(host.run(f"registryctl instances {service} -o json"))["instances"]
    return host.run(" || ".join(f"curl -fs {instance['url']}{path}" for instance in instances))


def reach(host: Host, service: str, other: str) -> list[str]:
    return get(host, service, f"/reach/{other}/{host.unit(f'flux-run@{other}', 'MainPID')}").split()


def user_id(host: Host, service: str) -> int:
    return int(host.run(f"ps -o uid= -p {host.unit(f'flux-run@{service}', 'MainPID')}"))


def check_apart(host: Host, services: list[str]) -> None:
    ids = {user_id(host, service) for service in services}
    assert len(ids) == len(services) and 0 not in ids, ids
    for service, other in zip(services, services[1:] + services[:1]):
        assert (found := reach(host, service, other)) == [], f"{service} reaches {found} of {other}"


def users(host: Host) -> None:
    """Each service has its own user, and keeps its data through a restart and a crash."""
    services = ["pay", "blog.example", "crashes"]
    for service in services:
        host.run(f"registryctl install {service} -- /srv/server")
    host.run("registryctl install box --image box --engine /srv/engine")
    assert {get(host, service, "/append") for service in [*services, "box"]} == {"x"}
    assert reach(host, "pay", "pay") == EVERYTHING

    host.run("systemctl kill --kill-whom=main -s KILL flux-run@crashes; systemctl restart flux-run@blog.example flux-run@box")
    eventually("the restart", lambda: [host.unit("flux-run@crashes", key) for key in ("NRestarts", "ActiveState")] == ["1", "active"])
    check_apart(host, services)
    assert {get(host, service, "/append") for service in services} == {"xx"}
    assert (user_id(host, "box"), get(host, "box", "/append"), reach(host, "pay", "box")) == (0, "xx", [])


def names(host: Host) -> None:
    """Names that are no user names, or that would give the same one, and units that were made by hand."""
    installed = ["a.b", "a-b", "A-b", "registry", "n" * 22, "n" * 23, "n" * 182]
    for service in installed:
        host.run(f"registryctl install {service} -- /srv/server")
    by_hand = {"by.hand": "enable --now", "started": "start", "chosen.user": "enable --now"}
    drop_ins = "/etc/systemd/system/flux-run@chosen.user.service.d"
    host.run(f"mkdir {drop_ins}; printf '[Service]\\nDynamicUser=no\\nUser=www-data\\n' >{drop_ins}/override.conf")
    for service, verb in by_hand.items():
        host.run(f"""registryctl token create {service} --grant register:{service} --out /etc/flux/services/{service}.token
            echo COMMAND=/srv/server >/etc/flux/services/{service}.env
            systemctl {verb} flux-run@{service}""")
    assert {get(host, service, "/append") for service in [*installed, *by_hand]} == {"x"}
    check_apart(host, [*installed, "by.hand", "started"])
    assert (user_id(host, "chosen.user"), reach(host, "a.b", "chosen.user")) == (int(host.run("id -u www-data")), [])
    assert set(get(host, "registry", "/readable").split()) == {"ca.pem", "client.env", "registry-node.yaml"}


def address_families(host: Host) -> None:
    """The balancer takes both families, and services and policies see an IPv4 client as one."""
    host.run("""echo 'policies: { office: { allow: [10.0.0.0/24] } }' >>/etc/flux/balancer.yaml
        systemctl restart flux-balancer
        registryctl install open --route open.test -- /srv/server
        registryctl install staff --route staff.test --policy office -- /srv/server""")

    def visit(site: str, address: str) -> str:
        return host.output(f"curl -gfs -w ' %{{http_code}}' -H 'Host: {site}' 'http://{address}/metrics/sales'")

    assert [visit("open.test", address) for address in ("10.0.0.1", "[::1]")] == ["10.0.0.1 200", "::1 200"]
    assert [visit("staff.test", address) for address in ("10.0.0.1", "[::1]")] == ["10.0.0.1 200", "403"]
    host.run("unshare -m sh -c 'mount -t proc proc /mnt; echo 1 >/mnt/sys/net/ipv6/conf/all/disable_ipv6'")
    host.run("systemctl restart flux-balancer.socket flux-balancer")
    eventually("the balancer serves without IPv6", lambda: visit("staff.test", "10.0.0.1") == "10.0.0.1 200")


def main(base: str, work: str, packages: str) -> None:
    (Path(work) / "ssh").mkdir()
    with Site(base, work) as site:
        host = Host(site, 1, packages)
        for name, text in (("server", SERVER), ("engine", ENGINE)):
            (host.root / "srv" / name).write_text(text)
            (host.root / "srv" / name).chmod(0o755)
        host.run("apt-get install -y ./flux_*.deb; registryctl init")
        for test in (users, names, address_families):
            test(host)
            print(f"install: {test.__name__} passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
