"""Follows docs/guides/state.md for Redis with a password and for PostgreSQL.

Usage: databases.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import re
import shutil
import subprocess
import sys
from pathlib import Path

from engine import Engine
from guide import GUIDE, Host
from machines import Site, eventually
from state import STATE_GUIDE, block, import_redis, pack

# The volume, the data directory and the stop signal are those of the official image of PostgreSQL 18.
DOCKERFILE = """
FROM scratch
ADD postgres.tar /
COPY --chown=postgres empty /var/lib/postgresql
COPY start /
ENV PGDATA=/var/lib/postgresql/18/docker PATH={programs}
VOLUME /var/lib/postgresql
USER postgres
STOPSIGNAL SIGINT
CMD ["/bin/sh", "-e", "/start"]
"""
START = """
if [ ! -d "$PGDATA" ]; then
    echo "$POSTGRES_PASSWORD" | initdb --no-sync --pwfile /dev/stdin
    echo host all all all scram-sha-256 >"$PGDATA/pg_hba.conf"
fi
exec postgres -h 0.0.0.0 -k ''
"""


def inline(start: str) -> str:
    """Returns the guide's only inline code that has this start."""
    [found] = re.findall(rf"`({start}.*?)`", STATE_GUIDE)
    return found


def client(host: Host, *command: str) -> str:
    """Runs a program of this system in the host's network, and returns its output."""
    result = subprocess.run(["ip", "netns", "exec", host.namespace, *command], stdout=subprocess.PIPE, text=True, timeout=60, check=False)
    return result.stdout.strip()


def redis(host: Host) -> None:
    def call(*command: str) -> str:
        return client(host, "redis-cli", "--no-auth-warning", "-a", "PASSWORD", *command)

    import_redis(host)
    host.run(block("sh", "registryctl install cache"))
    eventually("Redis stores a key", lambda: client(host, "redis-cli", "set", "count", "0") == "OK")
    path = inline("/etc/cache/")
    host.run(f"mkdir -m 700 /etc/cache; echo {inline('requirepass')} >{path}")
    # The daemon runs outside the machine.
    add_password = block("sh", path).replace(path, f"{host.root}{path}")
    for count, command in enumerate([add_password, "systemctl restart flux-run@cache", block("sh", "registryctl deploy")], 1):
        host.run(command)
        eventually("Redis responds", lambda: call("ping") == "PONG")
        assert call("exists", "count") == "1" and call("incr", "count") == str(count), f"{command} has lost the data"
        assert "NOAUTH" in client(host, "redis-cli", "ping")


def build_postgres(host: Host) -> None:
    programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
    image = host.root / "root/image"
    (image / "empty").mkdir(parents=True)
    files = [f"{programs.parent}/lib/{name}.so" for name in ("plpgsql", "dict_snowball")]
    files += ["/usr/share/postgresql", "/usr/share/zoneinfo/UTC", "/etc/passwd", "/etc/group"]
    pack(image / "postgres.tar", ["/bin/sh", f"{programs}/initdb", f"{programs}/postgres"], *files)
    (image / "Dockerfile").write_text(DOCKERFILE.format(programs=programs))
    (image / "start").write_text(START)
    host.run("docker build --tag localhost/postgres:18 image")


def postgres(host: Host) -> None:
    def sql(query: str) -> str:
        return client(host, "psql", "postgres://postgres:PASSWORD@127.0.0.1:5432", "-XAtqc", query)

    build_postgres(host)
    host.run(f"echo {inline('POSTGRES_PASSWORD')} >db.env")
    for flags in ("", inline("-- --volume pgdata")):
        host.run(f"{block('sh', 'registryctl install db')} {flags}")
        eventually("PostgreSQL responds", lambda: sql("select 1"))
        sql("create table orders as select 'tea' as item")
        host.run("registryctl restart db --hold 0s")
        assert eventually("the table is back", lambda: sql("select item from orders")) == "tea"
        host.run("registryctl uninstall db --delete-volumes")
    host.run("docker run --rm --volume pgdata:/kept localhost/postgres:18 /bin/sh -c 'test -s /kept/18/docker/PG_VERSION'")


def main(base: str, work: str, packages: str) -> None:
    tools = ["/usr/sbin/dockerd:docker.io", "redis-server:redis-server", "pg_ctlcluster:postgresql"]
    subprocess.run([GUIDE.parents[2] / ".ci/need", *tools], check=True)
    (Path(work) / "ssh").mkdir(parents=True)
    with Site(base, work) as site:
        host = Host(site, 1, packages)
        shutil.copy("/usr/bin/docker", host.root / "usr/bin")
        with Engine(site, host) as engine:
            engine.start()
            host.run("apt-get install -y ./flux_*.deb; registryctl init --address 10.0.0.1")
            redis(host)
            postgres(host)
    print("databases: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
