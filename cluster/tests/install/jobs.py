"""Installs scheduled jobs, as a program and as a container, and operates them.

Usage: jobs.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import json
import shutil
import sys
from pathlib import Path

from engine import Engine
from guide import Host
from hosts import failure
from machines import Site, eventually
from state import pack

# Appends to a file in the service's state directory, and lasts while /srv/hold exists.
REPORT = """#!/bin/sh
echo "$FLUX_RUN_TIME $FLUX_VERSION" >>runs
echo "report for $CUSTOMER"
while [ -e /srv/hold ]; do sleep 0.1; done
"""
INSTALL = "registryctl install report --version v1 --ttl 15s --env CUSTOMER=acme --schedule '{}' -- '/srv/report/{{version}}'"


def history(host: Host, service: str = "report") -> dict:
    return json.loads(host.output(f"registryctl job history {service} -o json") or '{"runs": []}')


def states(host: Host) -> dict[int, str]:
    return {run["id"]: run["state"] for run in history(host)["runs"]}


def hold_run(host: Host) -> int:
    """Returns the number of a run that does not end until /srv/hold is removed."""
    host.run("touch /srv/hold")
    last = max(states(host))
    eventually("a run is held", lambda: host.output("pgrep -u flux-run-report -x sleep"))
    return next(number for number, state in states(host).items() if state == "running" and number >= last)


def program(host: Host) -> None:
    (host.root / "srv/report").mkdir()
    for version in ("v1", "v2"):
        (host.root / "srv/report" / version).write_text(REPORT)
    host.run("chmod -R a+rx /srv/report")
    host.run(INSTALL.format("*/2 * * * * *"))
    eventually("two runs succeed", lambda: list(states(host).values()).count("succeeded") >= 2)
    assert "| report for acme" in host.run("registryctl logs report")
    assert "--schedule '*/2 * * * * *'" in host.run("registryctl describe report")
    host.run("registryctl doctor; registryctl deploy report v2")

    survivor = hold_run(host)
    host.run("systemctl restart --no-block flux-run@report")
    eventually("the stop waits", lambda: f"run-{survivor}: waiting up to" in host.output("journalctl -u flux-run@report"))
    host.run("rm /srv/hold")
    eventually("the run ends by itself", lambda: states(host).get(survivor) == "succeeded")
    eventually("the runs continue", lambda: states(host).get(survivor + 1) == "succeeded")

    lost = hold_run(host)
    host.run("systemctl kill --signal KILL --kill-whom main flux-run@report")
    eventually("the program is killed", lambda: not host.output("pgrep -u flux-run-report -x sleep"))
    host.run("rm /srv/hold")
    eventually("the loss is reported", lambda: f"run {lost}, of" in host.output("registryctl services"), 60)

    host.run(INSTALL.format("0 0 29 2 * Europe/Berlin"))
    eventually("the schedule changes", lambda: history(host)["schedule"].endswith("Berlin"))
    times, versions = zip(*(line.split() for line in host.run("cat /var/lib/flux-run/report/runs").splitlines()), strict=True)
    assert len(set(times)) == len(times) and (versions[0], versions[-1]) == ("v1", "v2"), (times, versions)
    assert "has succeeded" in host.run("registryctl job run report")
    host.run("registryctl uninstall report")
    assert "no host has report as a job" in failure(host, "registryctl job run report")
    host.run("registryctl doctor")


def container(host: Host) -> None:
    pack(host.root / "root/shell.tar", ["/bin/sh", "/bin/sleep"])
    script = 'echo "run $FLUX_RUN of $FLUX_VERSION"; [ $FLUX_RUN != 3 ] || /bin/sleep 300; exit $((FLUX_RUN - 1))'
    host.run("docker import shell.tar localhost/shell:v1; docker import -c 'ENV NEW=1' shell.tar localhost/shell:v2")
    host.run(f"registryctl install boxed --version v1 --image 'localhost/shell:{{version}}' --schedule '0 0 29 2 *' -- -- /bin/sh -c '{script}'")
    host.run("registryctl deploy boxed v2")
    assert history(host, "boxed")["runs"] == []
    host.run("registryctl job run boxed")
    assert "exited with 1" in failure(host, "registryctl job run boxed")
    assert "| run 2 of v2" in host.run("registryctl logs boxed")
    assert "boxed: run 2, of" in failure(host, "registryctl doctor")
    assert host.run("docker ps --all --quiet") == ""

    failure(host, "registryctl job run boxed --deadline 1s")
    eventually("the container runs", lambda: host.output("docker ps --quiet"))
    host.run("systemctl kill --signal KILL flux-run@boxed")
    eventually("the lost run's container is removed", lambda: not host.output("docker ps --all --quiet"), 45)


def main(base: str, work: str, packages: str) -> None:
    (Path(work) / "ssh").mkdir(parents=True)
    with Site(base, work) as site:
        host = Host(site, 1, packages)
        shutil.copy("/usr/bin/docker", host.root / "usr/bin")
        with Engine(site, host) as engine:
            engine.start()
            host.run(f"apt-get install -y ./flux_*.deb; registryctl init --address {host.address}")
            program(host)
            container(host)
    print("jobs: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
