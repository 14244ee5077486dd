"""Follows docs/guides/state.md with Redis and Docker, and starts a host whose private address arrives late.

Usage: state.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import itertools
import json
import re
import shutil
import subprocess
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path

from engine import Engine
from guide import GUIDE, Host, under_load
from hosts import failure
from machines import Site, eventually, run

STATE_GUIDE = GUIDE.with_name("state.md").read_text()
PRIVATE, PUBLIC = "10.0.0.1", "203.0.113.5"
UNITS = "flux-run@cache flux-run@plain flux-balancer flux-registry"

# Increments a counter through the balancer until the file `stop` exists, and prints each acknowledged value.
COUNTER = r"""
import os, socket, sys, time
end = time.monotonic() + 300
while not os.path.exists("/root/stop") and time.monotonic() < end:
    try:
        with socket.create_connection(("127.0.0.1", int(sys.argv[1])), 20) as link:
            link.sendall(b"INCR count\r\n")
            if (reply := link.recv(64)).startswith(b":"):
                print(int(reply[1:]), flush=True)
    except OSError:
        pass
    time.sleep(0.02)
"""


def pack(archive: Path, programs: list[str], *files: str) -> None:
    """Writes the file system of an image, with this system's `programs`, their libraries and further `files`."""
    libraries = set(re.findall(r"(/\S+) \(0x", run("ldd", *programs, capture_output=True, text=True).stdout))
    # Without the cache, the loader finds only the libraries in its default directories.
    run("tar", "-chPf", archive, "--transform=s,^/,,", *programs, *libraries, "/etc/ld.so.cache", *files)


def import_redis(host: Host) -> None:
    """Makes images of this system's Redis. Like the official ones, they save to /data, which is no volume."""
    pack(host.root / "root/redis.tar", ["/usr/bin/redis-server"])
    changes = """-c 'WORKDIR /data' -c 'CMD ["redis-server", "--protected-mode", "no"]'"""
    for tag in ("8.2", "8.4"):
        host.run(f"docker import {changes} -c 'ENV TAG={tag}' redis.tar localhost/redis:{tag}")


def block(language: str, text: str) -> str:
    found = next(it for it in re.findall(rf"```{language}\n(.*?)```", STATE_GUIDE, re.DOTALL) if text in it)
    return textwrap.dedent(found).replace("docker.io/library/", "localhost/").strip()


def install_command(service: str, port: int) -> str:
    return block("sh", "registryctl install cache").replace("cache", service).replace("--tcp-port 6379", f"--tcp-port {port}")


def keeps_writes(host: Host, port: int, *actions: str | Callable[[], None]) -> list[int]:
    """Fails if the counter ever repeats a value, as it would after a loss or with two servers."""
    log = host.root / "root/counts"

    def counts() -> list[int]:
        return [int(line) for line in log.read_text().split()]

    def wait_for_writes() -> None:
        before = len(counts())
        eventually("more writes", lambda: len(counts()) > before + 5)

    with log.open("w") as output:
        client = subprocess.Popen([*host.enter, "python3", "-c", COUNTER, str(port)], stdout=output)
    try:
        wait_for_writes()
        for action in actions:
            host.run(action) if isinstance(action, str) else action()
            wait_for_writes()
            seen = counts()
            assert all(a < b for a, b in itertools.pairwise(seen)), f"{action} has lost writes: {seen}"
    finally:
        (host.root / "root/stop").touch()
        client.wait(60)
        (host.root / "root/stop").unlink()
    print(f"port {port}: {len(counts())} acknowledged writes, none lost")
    return counts()


def replacements(service: str) -> list[str]:
    deploy = block("sh", "registryctl deploy").replace("cache", service)
    return [f"registryctl restart {service} --hold 1s", f"systemctl restart flux-run@{service}", deploy]


def volumes(host: Host) -> None:
    install = install_command("cache", 6379)
    output = host.run(f"{install} 2>&1")
    assert "keeps its data in the volumes flux.cache.1.data" in output, output
    # Another service that reads the volume must not block its owner.
    reader = "--port none --ready-after 1s --image localhost/redis:8.2 -- --volume flux.cache.1.data:/backup:ro --tmpfs /data"
    host.run(f"registryctl install reader {reader}")

    def kill_supervisor() -> None:
        old = host.run("docker ps --quiet --filter name=flux-cache")
        host.run("systemctl kill --signal KILL --kill-whom main flux-run@cache")
        eventually("a new container", lambda: host.output("docker ps --quiet --filter name=flux-cache") not in ("", old))

    last = keeps_writes(host, 6379, *replacements("cache"), install.replace(" -- ", " --env CHANGED=1 -- "), kill_supervisor)[-1]
    host.run("registryctl uninstall reader")

    running = host.run("docker ps --quiet")
    assert "--abandon-volume /data" in failure(host, install.removesuffix(" -- --volume /data"))
    assert host.run("docker ps --quiet") == running

    assert "the volumes flux.cache.1.data stay" in host.run("registryctl uninstall cache 2>&1")
    assert "--abandon-volume /data" in failure(host, install.removesuffix(" -- --volume /data"))
    host.run(install)
    assert keeps_writes(host, 6379)[0] > last

    named = install_command("named", 6380).replace("--volume /data", "--volume mine:/data")
    assert "give --overlap" in failure(host, named.replace(" -- ", " --copies 2 -- "))
    host.run(named)
    keeps_writes(host, 6380, *replacements("named"))
    host.run("registryctl uninstall named --delete-volumes")
    assert host.run("docker volume ls --quiet").split() == ["flux.cache.1.data", "mine"]


def restart_by_install(host: Host) -> None:
    """Another sandbox needs a restart of the unit, during which the balancer holds the requests of the only copy."""
    install = "registryctl install plain --route /plain --strip-prefix --health-path / {} -- python3 -m http.server '$PORT'"
    host.run(install.format(""))
    before = host.unit("flux-run@plain", "InvocationID")

    def change_sandbox() -> None:
        host.run(install.format("--writable /srv"))

    under_load(host, "http://127.0.0.1/plain/", change_sandbox)
    assert host.unit("flux-run@plain", "InvocationID") != before


def published(host: Host) -> set[str]:
    return set(re.findall(r"(\S+):\d+->", host.output("docker ps --format '{{.Ports}}'")))


def address(host: Host, verb: str, value: str) -> None:
    run("ip", "-n", host.namespace, "address", verb, f"{value}/24", "dev", "eth0")


def late_address(host: Host) -> None:
    """The units start as at a boot, while the host has only a public address and the default route."""
    assert "give --nat" in failure(host, "registryctl install other --image localhost/redis:8.2 --host 10.0.0.77")
    address(host, "add", PUBLIC)
    run("ip", "-n", host.namespace, "route", "add", "default", "via", "203.0.113.254")
    host.run(f"systemctl stop {UNITS}")
    address(host, "del", PRIVATE)
    host.run(f"systemctl start --no-block {UNITS}")
    for unit in ("flux-run@cache", "flux-run@plain"):
        eventually(f"{unit} waits", lambda unit=unit: f"waiting for {PRIVATE}" in host.unit(unit, "StatusText"))
    assert published(host) == set()
    assert f"{PRIVATE} is no longer an address" in failure(host, "registryctl doctor")
    address(host, "add", PRIVATE)

    def registered() -> list[str]:
        return [it["host"] for it in json.loads(host.output("registryctl instances -o json") or "{}").get("instances", [])]

    eventually("both services return", lambda: registered() == [PRIVATE, PRIVATE])
    eventually("the container returns", lambda: published(host) == {PRIVATE})
    eventually("the status is cleared", lambda: host.unit("flux-run@plain", "StatusText") == "")
    keeps_writes(host, 6379)
    host.run("registryctl uninstall cache; registryctl uninstall cache --delete-volumes")
    assert host.run("docker volume ls --quiet") == "mine"


def main(base: str, work: str, packages: str) -> None:
    (Path(work) / "ssh").mkdir(parents=True)
    with Site(base, work) as site:
        host = Host(site, 1, packages)
        shutil.copy("/usr/bin/docker", host.root / "usr/bin")
        with Engine(site, host) as engine:
            engine.start()
            import_redis(host)
            host.run(f"apt-get install -y ./flux_*.deb; registryctl init --address {PRIVATE}")
            volumes(host)
            restart_by_install(host)
            late_address(host)
    print("state: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
