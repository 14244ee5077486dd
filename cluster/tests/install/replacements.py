"""Tries every way to start a new copy with every kind of bad release. None may succeed, and the old release must serve afterwards.

Usage: replacements.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY

Each row of the table has a service of its own, and the rows run at the same time.
"""

import shutil
import subprocess
import sys
import tarfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from engine import Engine
from guide import Host
from machines import Site, eventually

# What each flaw's result must say. The start, the hold and the default check find them.
FLAWS = {"exits": "exited with 3|exit status: 3", "crashes": "exited with 4|exit status: 4|exited soon", "fails": "got 500"}

# The flaw comes from the version, from a variable or from a file. The page / responds with it.
START = """#!/srv/busybox sh
export FLAW="${FLAW:-$(/srv/busybox cat "/srv/$NAME.flaw" 2>/dev/null || echo "$FLUX_VERSION")}"
[ "$FLAW" != exits ] || exit 3
/srv/busybox httpd -f -p "$PORT" -h /srv/www &
trap 'kill $!; exit 0' TERM
if [ "$FLAW" = crashes ]; then /srv/busybox sleep 4; kill $!; exit 4; fi
wait
"""
PAGE = """#!/srv/busybox sh
[ "$FLAW" = fails ] && echo 'Status: 500 Broken'
printf 'Content-Type: text/plain\\r\\n\\r\\n%s' "$FLAW"
"""


@dataclass
class Row:
    name: str
    # The flags of `install`, and the command that starts the release with the flaw.
    flags: str
    command: str
    # What the result says if no detector is reached, or if the old release is gone.
    refusal: str = ""
    loss: str = ""

    def install(self, more: str = "") -> str:
        program = f"--image localhost/{self.name}:{{version}}" if self.name.startswith("tag") else "-- /srv/start"
        own = f"--route {self.name}.test --version good --env NAME={self.name} {self.flags} {more}"
        return f"registryctl install {self.name} {own} {program}"


def import_image(name: str, flaw: str) -> str:
    return f"docker import -c 'ENV FLAW={flaw}' -c 'CMD [\"/srv/start\"]' /root/image.tar localhost/{name}:good >/dev/null"


def table() -> list[Row]:
    rows = []
    for suffix, flag in [("", ""), ("-first", "--stop-first"), ("-standby", "--standby 1m")]:
        rows.append(Row(f"deploy{suffix}", "", f"registryctl deploy {{name}} {{flaw}} --hold 6s {flag}"))
        moved = f"{import_image('{name}', '{flaw}')}; registryctl deploy {{name}} good --hold 6s {flag}"
        rows.append(Row(f"tag{suffix}", "", moved, refusal="--standby needs a new version" if "standby" in flag else ""))
    edit = "echo FLAW={flaw} >>/etc/flux/variables/{name}.env"
    reload = "registryctl reload $(systemctl show --value -p MainPID flux-run@{name})"
    for suffix, flag in [("", ""), ("-first", "--stop-first")]:
        rows.append(Row(f"restart{suffix}", flag, f"{edit}; registryctl restart {{name}}"))
        rows.append(Row(f"reload{suffix}", flag, f"{edit}; {reload}"))
        rows.append(Row(f"install{suffix}", flag, "{install}"))
    # A change of the sandbox restarts the unit.
    rows.append(Row("install-unit", "", "{install}"))
    overwrite = "echo {flaw} >/srv/{name}.flaw; registryctl restart {name}"
    rows.append(Row("files-first", "--stop-first", overwrite, loss="from the program's present files"))
    return rows


def try_row(host: Host, row: Row) -> None:
    def page() -> str:
        return host.output(f"curl -s -m 30 -H 'Host: {row.name}.test' http://10.0.0.1/")

    for flaw, evidence in FLAWS.items():
        more = f"--env FLAW={flaw}" + (" --writable /srv/data" if row.name == "install-unit" else "")
        command = row.command.format(name=row.name, flaw=flaw, install=row.install(more))
        result = subprocess.run([*host.enter, "sh", "-c", command], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        cell = f"{row.name}, {flaw}: exit code {result.returncode}\n{result.stdout}"
        assert result.returncode != 0, cell
        assert any(text in result.stdout for text in (row.refusal or evidence).split("|")) and row.loss in result.stdout, cell
        if row.loss:
            host.output(f"rm /srv/{row.name}.flaw; systemctl restart flux-run@{row.name}")
        assert page() == "good", cell
        print(f"{row.name}, {flaw}: exit code {result.returncode}")


def main(base: str, work: str, packages: str) -> None:
    (Path(work) / "ssh").mkdir(parents=True)
    with Site(base, work) as site:
        host, rows = Host(site, 1, packages), table()
        for directory in ("www/cgi-bin", "data"):
            (host.root / "srv" / directory).mkdir(parents=True)
        for name, text in [("start", START), ("www/cgi-bin/index.cgi", PAGE), ("www/health", "ok")]:
            (host.root / "srv" / name).write_text(text)
            (host.root / "srv" / name).chmod(0o755)
        shutil.copy("/bin/busybox", host.root / "srv")
        shutil.copy("/usr/bin/docker", host.root / "usr/bin")
        with tarfile.open(host.root / "root/image.tar", "w") as image:
            image.add(host.root / "srv", "srv")
        with Engine(site, host) as engine:
            engine.start()
            host.run("dpkg --force-unsafe-io -i flux_*.deb; registryctl init --address 10.0.0.1")
            for row in rows:
                if row.name.startswith("tag"):
                    host.run(import_image(row.name, "good"))
                host.run(row.install())
            # `install` takes the host's lock, so those rows take turns.
            installs = [row for row in rows if row.name.startswith("install")]
            groups = [installs, *([row] for row in rows if row not in installs)]
            with ThreadPoolExecutor(len(groups)) as pool:
                list(pool.map(lambda group: [try_row(host, row) for row in group], groups))
            eventually("no copy of a bad release is left", lambda: len(host.run("registryctl instances").splitlines()) == len(rows) + 1)
    print("replacements: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
