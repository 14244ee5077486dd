"""Follows steps 1 and 2 of docs/guides/from-compose.md with Docker and Compose, under GETs and POSTs.

Usage: from_compose.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import contextlib
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from engine import Engine
from guide import GUIDE, Host
from hosts import failure
from machines import Site, eventually, run
from state import import_redis

PAGE = GUIDE.with_name("from-compose.md").read_text()
PROJECT = "srv/shop"

DOCKERFILE = """
FROM scratch
COPY busybox /bin/
COPY app /app
CMD ["/bin/busybox", "sh", "-c", "busybox sleep 2; exec busybox httpd -f -p 8000 -h /app"]
"""

# The application responds with its release, but only if it has its variable and reaches Redis by name. Redis counts the POSTs.
APPLICATION = r"""#!/bin/busybox sh
if [ "$REQUEST_METHOD" = POST ]; then busybox cat >/dev/null; command=INCR; else command=EXISTS; fi
printf '%s posts\r\nQUIT\r\n' $command | busybox nc "$DATABASE" 6379 | busybox grep -q '^:' || printf 'Status: 500 Error\r\n'
printf 'Content-Type: text/plain\r\n\r\nRELEASE'
"""

# Starts ten requests a second, whether or not the earlier ones have ended, until its input closes. Prints each result.
CLIENT = r"""
import http.client, os, select, sys, threading
def send(method):
    try:
        link = http.client.HTTPConnection("10.0.0.1", timeout=70)
        link.request(method, "/", "order" if method == "POST" else None, {"Host": "shop.example.com"})
        response = link.getresponse()
        result = response.read().decode() if response.status == 200 else f"failed:{response.status}"
    except (OSError, http.client.HTTPException) as error:
        result = f"failed:{type(error).__name__}"
    os.write(1, f"{method} {result}\n".encode())
for method in ["GET", "POST"] * 1500:
    if select.select([sys.stdin], [], [], 0.1)[0]:
        break
    threading.Thread(target=send, args=[method]).start()
"""


def block(text: str) -> str:
    """Returns the guide's only code block that contains `text`."""
    [found] = [it for it in re.findall(r"```\w+\n(.*?)```", PAGE, re.DOTALL) if text in it]
    return found


def save(host: Host, path: str) -> None:
    """Writes the block whose first line names the file."""
    (host.root / path).write_text(block(f"# /{path}\n"))


def create_project(host: Host) -> None:
    project = host.root / PROJECT
    (project / "app/cgi-bin").mkdir(parents=True)
    save(host, f"{PROJECT}/compose.yaml")
    # The machine reaches no image registry.
    (project / "compose.override.yaml").write_text("services: { db: { pull_policy: never } }\n")
    import_redis(host)
    host.run(f"docker tag localhost/redis:8.2 redis:8.2; cd /{PROJECT}")
    shutil.copy(shutil.which("busybox"), project)
    (project / "Dockerfile").write_text(DOCKERFILE)
    (project / "web.env").write_text("DATABASE=db\n")
    (project / "app/health").touch()
    write_release(host, "first")


def write_release(host: Host, release: str) -> None:
    program = host.root / PROJECT / "app/cgi-bin/index.cgi"
    program.write_text(APPLICATION.replace("RELEASE", release))
    program.chmod(0o755)


def stored_posts(host: Host) -> int:
    reply = host.run(r"printf 'INCRBY posts 0\r\nQUIT\r\n' | docker run --rm -i --network shop_default shop-web busybox nc db 6379")
    return int(reply.split()[0].removeprefix(":"))


@contextlib.contextmanager
def load(host: Host, name: str, before: str, after: str, *, fails: bool = False) -> Iterator[None]:
    """Sends requests while the release changes from `before` to `after`. Unless it `fails`, Redis must get each POST once."""
    log, posts = host.root / "root/results", stored_posts(host)

    def wait_for(release: str) -> None:
        start = len(log.read_text())
        eventually(f"{release} serves", lambda: log.read_text()[start:].count(f"POST {release}\n") >= 3)

    with log.open("w") as output:
        client = subprocess.Popen([*host.enter, "python3", "-c", CLIENT], stdin=subprocess.PIPE, stdout=output)
    try:
        wait_for(before)
        yield
        wait_for(after)
    finally:
        client.communicate(timeout=90)
    results = Counter(log.read_text().splitlines())
    failed = sum(count for result, count in results.items() if " failed:" in result)
    print(f"{name}: {failed} of {results.total()} requests failed")
    if fails:
        assert failed > 0, results
    else:
        assert set(results) == {f"{method} {release}" for method in ("GET", "POST") for release in (before, after)}, results
        assert stored_posts(host) - posts == sum(count for result, count in results.items() if result.startswith("POST"))


def compose_runs_the_application(host: Host) -> None:
    save(host, "etc/systemd/system/shop-register.service")
    host.run(block("systemctl enable"))
    save(host, f"{PROJECT}/release.sh")

    write_release(host, "second")
    with load(host, "release.sh", "first", "second"):
        host.run("bash release.sh")

    # The next load starts only if the failed script has resumed the service.
    (host.root / PROJECT / "broken.yaml").write_text("services: { db: { image: localhost/absent, pull_policy: never } }\n")
    output = failure(host, "COMPOSE_FILE=compose.yaml:broken.yaml bash release.sh")
    assert re.search("paused.*No such image", output, re.DOTALL), output

    write_release(host, "third")
    with load(host, "release.sh without the pause", "second", "third", fails=True):
        host.run("grep -v 'service pause' release.sh >unpaused.sh; bash unpaused.sh")


def flux_runs_the_application(host: Host) -> None:
    host.run("docker compose exec -T web busybox touch /app/uploads/photo")
    with load(host, "the move to flux", "third", "third"):
        host.run(block("registryctl install"))
        host.run(block("systemctl disable"))
        file = host.root / PROJECT / "compose.yaml"
        [profile] = re.findall(r"`(profiles: .*?)`", PAGE)
        file.write_text(file.read_text().replace("  web:\n", f"  web:\n    {profile}\n"))
        host.run("docker compose up --detach")
    assert host.run("docker ps --all --filter name=^shop- --format '{{.Names}}'") == "shop-db-1"

    write_release(host, "fourth")
    with load(host, "deploy", "third", "fourth"):
        host.run(block("registryctl deploy").rstrip() + " --hold 1s")
    assert host.run("docker exec $(docker ps --quiet --filter label=flux.run) busybox ls /app/uploads") == "photo"


def database_is_protected(host: Host) -> None:
    install = "registryctl install cache --image redis:8.2 --pull never --container-port 6379 --health-check tcp -- --volume shop_data:/data"
    output = failure(host, install)
    assert "the container shop-db-1 is using the volume shop_data" in output, output
    host.run(f"docker compose stop db; {install}")


def main(base: str, work: str, packages: str, *_: str) -> None:
    need = GUIDE.parents[2] / ".ci/need"
    compose = subprocess.check_output([need, "--conda", "docker-compose=5.5.1"], text=True).strip()
    (Path(work) / "ssh").mkdir(parents=True)
    with Site(base, work) as site:
        host = Host(site, 1, packages)
        shutil.copy("/usr/bin/docker", host.root / "usr/bin")
        run("install", "-D", "-t", host.root / "usr/local/lib/docker/cli-plugins", f"{compose}/docker-compose")
        with Engine(site, host) as engine:
            engine.start()
            host.run("apt-get install -y ./flux_*.deb; registryctl init --address 10.0.0.1")
            create_project(host)
            compose_runs_the_application(host)
            flux_runs_the_application(host)
            database_is_protected(host)
    print("from_compose: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
