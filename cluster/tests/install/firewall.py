"""Runs containers behind ufw, with the ports and the rules of the manual. One host has Docker, and one has Podman 5.

Usage: firewall.py DEBIAN_13_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from engine import Engine
from floating_site import join
from guide import GUIDE, HOSTS, PODMAN_PRIVILEGES, Host, download, steps
from machines import Site, eventually


def protected_host(site: Site, number: int, packages: str, *programs: str) -> Host:
    """Boots a machine whose firewall admits the hosts to the ports that the table opens to them."""
    host = Host(site, number, packages, *PODMAN_PRIVILEGES)
    for program in ("ufw", *programs):
        shutil.copytree(download(site, program), host.root / "root", dirs_exist_ok=True)
    host.run("DEBIAN_FRONTEND=noninteractive apt-get install -y -o DPkg::Options::=--force-unsafe-io ./*.deb; ufw logging off; ufw --force enable")
    for ports in re.findall(r"(?m)^\| (\d[\d, to]*) \|", GUIDE.read_text()):
        host.run(f"ufw allow from 10.0.0.0/24 to any port {ports.replace(' to ', ':').replace(' ', '')} proto tcp")
    return host


def container_is_connected(host: Host, other: Host, engine: str) -> None:
    name = engine.lower()
    (host.root / "root/image/bin").mkdir(parents=True)
    shutil.copy(shutil.which("busybox"), host.root / "root/image/bin")
    host.run(f"echo ok >image/health; tar -cC image . | {name} import - localhost/box")
    [(_, rules)] = steps(f"a host with {engine}", page=HOSTS)
    host.run(rules)
    flags = f"--route {name}.test --uses pay --uses cache --image localhost/box --container-port 8000"
    host.run(f"registryctl install {name} {flags} -- -- /bin/busybox httpd -f -p 8000")

    def responds(url: str) -> bool:
        script = f"/bin/busybox timeout 5 /bin/busybox wget -qO- {url}/health"
        return host.output(f"{name} exec $({name} ps --quiet) /bin/busybox sh -c '{script}'") == "ok"

    assert other.run(f"curl -fsS -m 20 -H 'Host: {name}.test' http://{other.address}/health") == "ok"
    for url in ("$PAY_URL", "http://$CACHE_ADDR", f"--header Host:{name}.test http://{other.address}"):
        eventually(f"the container of {engine} reaches {url}", lambda url=url: responds(url))
    host.run(rules.replace(" allow ", " delete allow "))
    assert not responds("$PAY_URL"), "the firewall has no effect"
    published = host.run(f"{name} port $({name} ps --quiet) 8000")
    is_open = other.output(f"curl -s -m 5 http://{published}/health") == "ok"
    assert is_open == (engine == "Docker"), "only Docker's ports need no rule for forwarding"


def main(base: str, work: str, packages: str) -> None:
    subprocess.run([GUIDE.parents[2] / ".ci/need", "/usr/sbin/dockerd:docker.io", "busybox:busybox-static"], check=True)
    (Path(work) / "ssh").mkdir(parents=True)
    # systemd 257 needs cgroup v2, and Podman changes the kernel's settings for the machine's network.
    os.environ.update(SYSTEMD_NSPAWN_UNIFIED_HIERARCHY="1", SYSTEMD_NSPAWN_API_VFS_WRITABLE="network")
    with Site(base, work) as site:
        docker = protected_host(site, 1, packages)
        shutil.copy("/usr/bin/docker", docker.root / "usr/bin")
        podman = protected_host(site, 2, packages, "podman", "nftables")
        (podman.root / "etc/containers/containers.conf").write_text("[containers]\npids_limit = 0\n")
        # Podman's overlay cannot be on the machine's own.
        podman.run("mkdir -p /var/lib/containers; mount -t tmpfs tmpfs /var/lib/containers")
        docker.run("registryctl init --address 10.0.0.1; echo ok >/srv/health")
        join(docker, podman)
        for service in ("pay", "cache --tcp-port 6379"):
            docker.run(f"registryctl install {service} --internal --directory /srv -- python3 -m http.server '$PORT'")
        with Engine(site, docker) as engine:
            engine.start()
            container_is_connected(docker, podman, "Docker")
            container_is_connected(podman, docker, "Podman")
    print("firewall: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
