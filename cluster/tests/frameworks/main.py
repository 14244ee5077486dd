"""Installs the recipes of docs/guides/frameworks.md on Debian 13. `run.sh` starts it.

Usage: main.py SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY [STEP...]
"""

import re
import subprocess
import sys
from pathlib import Path

from guide import PODMAN_PRIVILEGES, Host, create_ssh_key, recipe, under_load
from machines import Site, eventually, run, stop

# Each recipe's service, and the path at which it fails.
RECIPES = {"Rails": ("rails", "/fail"), "Spring Boot": ("spring", "/fail"), "Next.js": ("next", "/api/fail")}
# It exits on SIGTERM, so only a drain saves its requests.
SERVER = "trap exit TERM; busybox httpd -f -p $PORT -h /www & echo started-$PORT; wait"


def install_command(framework: str) -> str:
    service = RECIPES[framework][0]
    own = f"--route {service}.test --version v1 --directory '/srv/{service}/{{version}}' --env-file secrets.env"
    return f"registryctl install {service} {own} {recipe(framework).replace('/srv/web/', f'/srv/{service}/')}"


def page(host: Host, service: str, path: str = "/") -> str:
    return host.output(f"curl -s -m 20 http://{service}.test{path}")


def write_secret(host: Host, secret: str) -> None:
    host.run(f"printf 'SECRET={secret}\\nSECRET_KEY_BASE=%064d\\n' 1 >secrets.env")


def recipes(host: Host) -> None:
    host.serve_https(*(f"{service}.test" for service, _ in RECIPES.values()))
    # The site also serves plain HTTP.
    host.run("sed -i /force_ssl/d /srv/rails/v1/config/environments/production.rb")
    for framework, (service, failing) in RECIPES.items():
        write_secret(host, "first-value")
        host.run(install_command(framework))
        assert "first-value" in page(host, service)
        assert host.run(f"curl -fsS -m 20 https://{service}.test/api/scheme") == "https"
        write_secret(host, "second-value")
        assert "secrets.env has changed" in host.output("registryctl doctor")

        def change_secret(framework: str = framework) -> None:
            host.run(install_command(framework))

        under_load(host, f"http://{service}.test/", change_secret)
        assert "second-value" in page(host, service)
        page(host, service, failing)
        eventually(f"the logs of {service} have the error", lambda it=service: "planned failure" in host.output(f"registryctl logs {it} --tail 500"))
    write_secret(host, "third-value")
    assert "secrets.env has changed" in host.run("registryctl restart next --hold 0s 2>&1")

    stop(host.machine)
    host.boot()
    for service, _ in RECIPES.values():
        eventually(f"{service} is back after a power loss", lambda it=service: "second-value" in page(host, it), 180)
        host.run(f"registryctl uninstall {service}")


def home_directory(host: Host) -> None:
    """The service runs a program from its home, which a unit with `DynamicUser=` has left to `nobody`."""
    state = "/var/lib/flux-run/tool"
    host.run(f"""
        systemd-run -p Type=oneshot -p DynamicUser=yes -p StateDirectory=flux-run/tool touch {state}/earlier
        [ "$(stat -Lc %U {state})" = nobody ]
        registryctl install tool --port none -- sh -ec 'cp /bin/sleep ~/helper; echo more >>earlier; exec ~/helper infinity'
        install -o flux-run-tool -m 600 /dev/null {state}/database
        registryctl exec tool -- sh -ec 'echo row >>database; ! touch /etc/file /var/lib/file'
        [ "$(registryctl exec tool -- stat -fc %T /var/tmp)" != tmpfs ]
        systemctl stop flux-run@tool
        [ "$(registryctl exec tool -- id -un)" = flux-run-tool ]
        registryctl uninstall tool
    """)


def hints(host: Host) -> None:
    serve = "-- busybox httpd -f -p '$PORT' -h /srv/www"
    host.run("mkdir -p /srv/www; echo front >/srv/www/index.html")
    assert "--health-path" in host.output(f"timeout 10 registryctl install front {serve} 2>&1")
    host.run(f"registryctl install front --route front.test --health-path / {serve}")
    api = "registryctl install api --route front.test/api --strip-prefix --health-path / --tag traefik.enable=true"
    output = host.output(f"{api} {serve} 2>&1")
    assert "--share-host" in output and "Traefik tags have no effect" in output, output
    host.run(f"{api} --share-host {serve}")
    assert "front" in page(host, "front", "/api/")
    assert "apt-get install keepalived" in host.output("registryctl hosts float 10.0.0.200 2>&1")


def podman(host: Host) -> None:
    host.run(f"""
        printf '[containers]\\npids_limit = 0\\n' >/etc/containers/containers.conf
        mkdir -p image/bin image/www/cgi-bin; cp /bin/busybox image/bin; ln -s busybox image/bin/sh; echo ok >image/www/health
        printf '#!/bin/sh\\nbusybox sleep 3; printf "Content-Length: 4\\\\r\\\\n\\\\r\\\\ndone"' >image/www/cgi-bin/slow; chmod +x image/www/cgi-bin/slow
        tar -cC image . | podman import - localhost/box
        registryctl install box --route box.test --image localhost/box -- --network host -- sh -c '{SERVER}'
    """)
    depth = "grep ^0:: /proc/$(systemctl show --value -p MainPID flux-run@box)/cgroup | tr -cd /"
    before = host.run(depth)

    def restart() -> None:
        host.run("registryctl restart box --hold 0s")

    under_load(host, "http://box.test/health", restart)
    assert host.run(depth) == before
    lines = re.findall(r"(?m)^started-\d+", host.run("journalctl --sync; journalctl -o cat"))
    assert len(lines) == len(set(lines)) == 2, lines

    curl = ["ip", "netns", "exec", host.namespace, "curl", "-s", "--noproxy", "*", "-m", "30", "-H", "Host: box.test", "http://10.0.0.1/cgi-bin/slow"]
    request = subprocess.Popen(curl, stdout=subprocess.PIPE, text=True)
    eventually("the request runs", lambda: host.output("pgrep -f 'sleep 3$'"))
    host.reboot()
    assert request.communicate()[0] == "done"
    eventually("the container is back", lambda: page(host, "box", "/health") == "ok")


def main(system: str, work: str, packages: str, *wanted: str) -> None:
    steps = {step.__name__: step for step in (home_directory, hints, podman, recipes)}
    create_ssh_key(Path(work))
    with Site(system, work) as site:
        disk, state = site.work / "disk", site.work / "state"
        state.mkdir()
        run("mkfs.ext4", "-q", "-d", site.base / "var/lib", disk, "4G")
        run("mount", "-o", "loop", disk, state)
        site.callback(run, "umount", "--lazy", state)
        host = Host(site, 1, packages, f"--bind={state}:/var/lib", *PODMAN_PRIVILEGES)
        host.run("""
            echo 127.0.0.1 localhost host-1 {rails,spring,next,front,box}.test >/etc/hosts
            apt-get install -y ./flux_*.deb
            registryctl init --address 10.0.0.1
        """)
        for name in wanted or steps:
            steps[name](host)
            print(f"frameworks: {name} passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
