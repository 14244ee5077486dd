"""Sends a host the balancer's settings as `apply` does, while its balancer serves requests, and rotates the access log.

Usage: balancer_settings.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import base64
import json
import sys
from pathlib import Path

from guide import Host, create_ssh_key, download, under_load
from hosts import SERVER, SITE, failure
from kills import kill_at
from machines import Site, eventually, run

LOG = "/var/log/flux-balancer/access.log"
STATE = "find /etc/flux -type f | sort | xargs md5sum"
UNCHANGED = {"keys": {}, "files": {}}


def command(host: Host, keys: dict, files: dict[str, Path] | None = None) -> str:
    contents = {name: {"file": base64.b64encode(path.read_bytes()).decode()} for name, path in (files or {}).items()}
    (host.root / "root/request").write_text(json.dumps({"applyBalancer": {"keys": keys, "files": contents}}) + "\n")
    return "registryctl over-ssh </root/request"


def apply(host: Host, keys: dict, files: dict[str, Path] | None = None) -> dict:
    return json.loads(host.run(command(host, keys, files)).removeprefix("flux-reply "))


def pid(host: Host) -> str:
    return host.unit("flux-balancer", "MainPID")


def is_logged(host: Host, path: str, log: str = LOG) -> bool:
    host.run(f"curl -so /dev/null -H 'Host: {SITE}' localhost{path}")
    return f'"{path}"' in host.output(f"cat {log}")


def keys_are_taken_over(host: Host, work: Path) -> None:
    files = {name: work / name for name in ("site.pem", "site.key")}
    subject = ["-subj", "/CN=site", "-addext", f"subjectAltName=DNS:{SITE}", "-keyout", files["site.key"], "-out", files["site.pem"]]
    listeners = [{"address": "[::]:443", "tls": {"certificates": [{"cert": "site.pem", "key": "site.key"}]}}]
    first = pid(host)
    for _ in range(2):
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", *subject, capture_output=True)
        apply(host, {"listeners": listeners}, files)
        (host.root / "root/site.pem").write_bytes(files["site.pem"].read_bytes())
        assert host.run(f"curl -s --cacert site.pem --resolve {SITE}:443:127.0.0.1 https://{SITE}/") == "v1"
    assert pid(host) == first, "a reload is enough"
    assert host.run("stat -c '%U %a' /etc/flux/balancer/applied/*").splitlines() == ["flux-balancer 600"] * 2

    assert apply(host, {"accessLog": LOG})["keys"] == {"accessLog": "added", "listeners.443": "removed"}
    second = pid(host)
    assert second != first
    eventually("the request is logged", lambda: is_logged(host, "/first"))
    assert apply(host, {"accessLog": LOG}) == UNCHANGED and pid(host) == second


def package_rotates_the_log(host: Host, _: Path) -> None:
    state = f'logrotate state -- version 2\n"{LOG}" 2020-1-1-0:0:0\n'
    (host.root / "var/lib/logrotate/status").write_text(state)
    host.run("systemctl start logrotate")
    assert '"/first"' in host.run(f"cat {LOG}.1")
    eventually("the new file gets the requests", lambda: is_logged(host, "/second"))


def failures_leave_the_host_as_it_was(host: Host, _: Path) -> None:
    before = (host.run(STATE), pid(host))
    # Root could write this file, but the balancer's user cannot.
    assert "cannot open the access log" in failure(host, command(host, {"accessLog": "/var/log/access.log"}))
    # The check passes, but the unit's sandbox keeps the new process from the directory.
    host.run("install -d -o flux-balancer /srv/logs")
    broken = command(host, {"accessLog": "/srv/logs/access.log", "via": True})
    kill_at(host, "balancer-undo", broken)
    kill_at(host, "balancer-config", broken)
    output = failure(host, broken)
    assert "Read-only file system" in output and "previous settings again" in output, output
    assert (host.run(STATE), pid(host)) == before
    assert "via:" not in host.run(f"curl -si -H 'Host: {SITE}' localhost").lower()


def killed_changes_are_completed(host: Host, _: Path) -> None:
    for point in ("balancer-config", "balancer-reload", "balancer-hand-over"):
        log = LOG.replace("access", point)
        kill_at(host, point, command(host, {"accessLog": log}))
        assert apply(host, {"accessLog": log})["keys"] == {"accessLog": "changed"}
        eventually("the request is logged", lambda log=log: is_logged(host, "/again", log))


def main(base: str, work: str, packages: str) -> None:
    create_ssh_key(Path(work))
    with Site(base, work) as site:
        host = Host(site, 1, packages, f"--bind-ro={download(site, 'logrotate')}:/mnt/logrotate")
        (host.root / "srv/server").write_text(SERVER.replace("VERSION", "v1").replace("STATUS", "200"))
        host.run(f"""chmod 755 /srv/server; dpkg --force-unsafe-io -i flux_*.deb
            dpkg --force-unsafe-io -i /mnt/logrotate/cron-daemon-common*.deb; dpkg --force-unsafe-io -i /mnt/logrotate/*.deb
            registryctl init; registryctl install web --route {SITE} -- /srv/server""")

        def change_settings() -> None:
            for step in (keys_are_taken_over, package_rotates_the_log, failures_leave_the_host_as_it_was, killed_changes_are_completed):
                step(host, Path(work))

        under_load(host, f"-H 'Host: {SITE}' localhost; sleep 0.02", change_settings)
        host.run("registryctl hosts refresh; registryctl backup; registryctl upgrade; registryctl doctor")
    print("balancer_settings: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
