"""Runs the flux services of compose.yaml without Docker, each with its command, environment, volumes and health check.

Usage: compose.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY RESOLVED_COMPOSE_FILE.json

The packaged programs stand in for the image, so this does not test the Dockerfile's build.
"""

import graphlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path

from machines import Site, enter, eventually, first_child, run

DOCKERFILE = (Path(__file__).parents[2] / "deploy/container/Dockerfile").read_text()


def instruction(pattern):
    return re.search(pattern, DOCKERFILE, re.MULTILINE).group(1)


USER = int(instruction(r"^USER (\d+)$"))
ENVIRONMENT = dict(pair.split("=") for pair in instruction(r"^ENV (.+)$").split())
COMMAND = json.loads(instruction(r"^CMD (.+)$"))
HEALTH_CHECK = json.loads(instruction(r"^ +CMD (.+)$"))[-1]


def mounts(site, name, service):
    for volume in service["volumes"]:
        source = volume.get("source", f"{name}-anonymous")
        if volume["type"] == "volume":
            source = site.work / "volumes" / source
            source.mkdir(parents=True, exist_ok=True)
            os.chown(source, USER, USER)
        yield f"--bind{'-ro' if volume.get('read_only') else ''}={source}:{volume['target']}"


def start(site, name, service, addresses, package):
    """Starts a service. Returns a function that runs a command in it, by default its health check, or None for a finished job."""
    root = site.root(name)
    run("dpkg-deb", "--extract", package, root)
    run("chroot", root, "useradd", "--uid", USER, "--no-create-home", "flux")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{ip} {host}\n" for host, ip in addresses.items()))
    variables = [f"{key}={value}" for key, value in (ENVIRONMENT | service.get("environment", {})).items()]
    options = ["--user=flux", "--as-pid2", *mounts(site, name, service), *(f"--setenv={it}" for it in variables)]
    process = site.spawn(name, root, site.network(name, addresses[name]), *options, "--", *(service["command"] or COMMAND))

    check = service.get("healthcheck", {})
    if check.get("disable"):
        assert process.wait(60) == 0, f"{name} failed"
        return None
    inside = enter(eventually(f"{name} starts", lambda: first_child(process))) + variables
    script = check.get("test", [HEALTH_CHECK])[-1].replace("$$", "$")
    return lambda command=script: subprocess.run([*inside, "sh", "-c", command], capture_output=True, text=True, check=False)


def main(base, work, packages, compose):
    package = next(Path(packages).glob("flux_*.deb"))
    services = {name: it for name, it in json.loads(Path(compose).read_text())["services"].items() if it["image"] == "flux"}
    addresses = {name: f"10.0.0.{number}" for number, name in enumerate(services, 1)}
    order = graphlib.TopologicalSorter({name: it.get("depends_on", {}) for name, it in services.items()})
    order.prepare()
    running = {}
    with Site(base, work) as site:
        try:
            while order.is_active():
                names = order.get_ready()
                started = {name: start(site, name, services[name], addresses, package) for name in names}
                for name, inside in started.items():
                    if inside:
                        running[name] = inside
                        eventually(f"{name} is healthy", lambda inside=inside: inside().returncode == 0)
                order.done(*names)
            for balancer in ("lb-1", "lb-2"):
                request = f"for i in 1 2 3 4; do curl -fsS http://{balancer}:8080/; done"
                eventually(
                    f"{balancer} uses both backends",
                    lambda request=request: len(set(re.findall(r"backend-\d", running["node-1"](request).stdout))) == 2,
                )
        except BaseException:
            for log in sorted(site.work.glob("*.log")):
                print(f"--- {log.stem}\n{log.read_text()[-3000:]}")
            raise
    print("install: the services of compose.yaml proxy a request")


if __name__ == "__main__":
    main(*sys.argv[1:])
