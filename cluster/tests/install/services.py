"""Checks on a machine with systemd what `install` gives a program: variables, a user, paths and limits.

Usage: services.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import json
import sys
from pathlib import Path

from guide import Host
from hosts import failure
from isolation import get
from machines import Site, eventually

SERVER = """#!/usr/bin/python3
import os, subprocess
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
SCRIPTS = {
    "/variables": 'printf %s "$KEY,$OWN"',
    "/user": 'touch ~/file && echo $(id -un) $HOME',
    "/upload": 'cd "/srv/up loads" && mkdir -p new && printf x | tee -a old/file >>new/file && cat new/file',
    "/process": "echo $PPID",
    "/rank": "cat /proc/self/oom_score_adj",
}
print("started")
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = subprocess.getoutput(SCRIPTS.get(self.path, ":")).encode()
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)
    def log_message(self, *args):
        pass
ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"""

PREPARE = """import json, socket
stream = socket.socket(socket.AF_UNIX)
stream.connect("/run/flux-prepare.socket")
stream.sendall(json.dumps({"service": "web", "version": "v4"}).encode())
stream.shutdown(socket.SHUT_WR)
print(len(stream.recv(100)))"""


def install(service: str, flags: str = "") -> str:
    return f"registryctl install {service} --version v1 --directory '/srv/app/{{version}}' {flags} -- ./server"


def placed(host: Host) -> set[str]:
    return {one["name"] for one in json.loads(host.run("registryctl services -o json"))["services"] if one["placements"]}


def lasting_user(host: Host) -> None:
    """A service that gets variables, and so needs a lasting user, keeps its data."""
    host.run(f"{install('old')}; registryctl exec old -- sh -c 'echo kept >$STATE_DIRECTORY/data'")
    assert "unchanged" in host.run(install("old"))
    host.run(install("old", "--env KEY=new"))
    assert (get(host, "old", "/variables"), get(host, "old", "/user")) == ("new,", "flux-run-old /var/lib/flux-run/old")
    assert host.run("registryctl exec old -- sh -c 'cat ~/data'") == "kept"


def variables(host: Host) -> None:
    command, copy = install("web", "--env-file web.env"), "/etc/flux/variables/web.env"
    host.run(f"echo KEY=one >web.env; {command}")
    supervisor = host.unit("flux-run@web", "MainPID")
    assert host.run(f"stat -c '%U %a' {copy}") == "flux-run-web 600"
    output = host.run(f"registryctl service stop web; {command} 2>&1; registryctl service resume web")
    assert "unchanged" in output and "service resume web" in output, output
    for script, expected in [
        (f"echo KEY=two >web.env; {command}", "two,"),
        (f"""echo "OWN='a b' \\"c\\" d\\\\e #f " >>/etc/flux/services/web.env; {command}""", "two,a bcde #f"),
        (f"sed -i /^OWN/d /etc/flux/services/web.env; {command}", "two,"),
        ("echo OWN=new >>/etc/flux/services/web.env; registryctl restart web --hold 0s", "two,new"),
        ("systemctl reload flux-run@web; sed -i /^OWN/d /etc/flux/services/web.env; registryctl restart web --hold 0s", "two,"),
        (f"echo KEY=three >>{copy}; registryctl restart web --hold 0s", "three,"),
        (f"echo KEY=four >>{copy}; registryctl deploy web v2 --steps 100 --hold 1s", "four,"),
    ]:
        host.run(script)
        assert get(host, "web", "/variables") == expected == host.run("""registryctl exec web -- sh -c 'echo "$KEY,$OWN"'""")
    output = failure(host, f"echo hunter2 >>{copy}; registryctl restart web --hold 0s")
    assert f"{copy}: line 5" in output and "hunter2" not in output + host.output("journalctl"), output
    assert (get(host, "web", "/variables"), host.unit("flux-run@web", "MainPID")) == ("four,", supervisor)
    host.run(f"sed -i /hunter2/d {copy}")


def commands(host: Host) -> None:
    script = "touch ~/file && echo $(id -un) $PWD $FLUX_VERSION $KEY $REGISTRY_TOKEN_FILE $(cat); exit 9"
    command = f"echo input | registryctl exec web -- sh -c '{script}' || echo $?"
    for verb in ("stop", "start"):
        assert host.run(f"systemctl {verb} flux-run@web; {command}") == "flux-run-web /srv/app/v2 v2 four input\n9"
    assert host.run("registryctl exec web --version v1 -- pwd") == "/srv/app/v1"


def paths_and_users(host: Host) -> None:
    """Two services and the directory's owner can all write, and a link in it gives no access."""
    host.run("""mkdir -p '/srv/up loads/old'; touch '/srv/up loads/old/file'; chown -R backup '/srv/up loads'
        install -m 600 /dev/null /srv/private; ln -s /srv/private '/srv/up loads/link'""")
    assert "Read-only" in get(host, "web", "/upload")
    host.run(install("web", "--writable '/srv/up loads' --writable '/srv/app/{version}/tmp' --writable /tmp/shared"))
    assert "--user flux-run-web" in host.run(install("old", "--writable '/srv/up loads' --user www-data") + " 2>&1")
    assert [get(host, service, "/upload") for service in ("web", "old")] == ["x", "xx"]
    assert (get(host, "old", "/variables"), get(host, "old", "/user")) == ("new,", "www-data /var/lib/flux-run/old")
    host.run("registryctl exec web -- touch tmp/pid /tmp/shared/file; rm /tmp/shared/file")
    host.run("runuser -u backup -- rm -r '/srv/up loads/new'")
    for command in ("cat /srv/private", "touch server", "cat /etc/flux/variables/old.env"):
        assert "Permission denied" in failure(host, f"registryctl exec web -- {command}")
    failure(host, "registryctl install old --env KEY=lost -- false")
    assert (get(host, "old", "/variables"), get(host, "old", "/user")) == ("new,", "www-data /var/lib/flux-run/old")
    assert host.run("registryctl exec old -- sh -c 'cat ~/data'") == "kept"


def later_releases(host: Host) -> None:
    """A release that arrives after `install` gets its writable paths, and only the supervisor can ask for that."""
    host.run("""for v in v3 v4; do install -D /srv/app/v1/server /srv/app/$v/server; done
        install -D -m 644 /dev/null /srv/app/v3/tmp/cache; registryctl deploy web v3 --steps 100 --hold 1s""")
    host.run("registryctl exec web -- touch tmp/cache tmp/pid")
    assert "Permission denied" in failure(host, "registryctl exec web -- touch server")
    assert host.run(f"registryctl exec web -- python3 -c '{PREPARE}'; ls /srv/app/v4").split() == ["0", "server"]
    host.run("registryctl exec web --version v4 -- touch tmp/pid")
    output = host.run("systemctl stop flux-prepare.socket; registryctl restart web --hold 0s 2>&1; systemctl start flux-prepare.socket")
    assert "flux-prepare.socket failed" in output, output


def stop_first(host: Host) -> None:
    """The old copy keeps running if the release is missing."""
    host.run("registryctl install single --stop-first --version v1 -- '/srv/app/{version}/server'")
    process = get(host, "single", "/process")
    assert "copy the release" in failure(host, "registryctl deploy single v9")
    assert get(host, "single", "/process") == process
    host.run("registryctl uninstall single")


def interruptions(host: Host) -> None:
    """The files and the running copy agree after a signal, whether the new copy would have failed or not."""
    files = "cat /etc/flux/services/slow.* /etc/flux/variables/slow.env | md5sum"

    def interrupt(signal: str, key: str, program: str) -> None:
        script = f"touch ~/waits; until rm ~/go; do sleep 0.2; done; exec {program}"
        host.run(f"registryctl install slow --env KEY={key} -- sh -c '{script}' >/dev/null 2>&1 &")
        host.run(f"until rm /var/lib/flux-run/slow/waits 2>/dev/null; do sleep 0.1; done; kill -{signal} $!")
        host.run("touch /var/lib/flux-run/slow/go; wait $! || true")

    interrupt("TERM", "first", "sleep 600")
    assert "slow" not in placed(host) and "slow" not in host.run("ls /etc/flux/services; rm -f /var/lib/flux-run/slow/go")
    host.run("registryctl install slow --env KEY=old -- /srv/app/v1/server")
    before = host.run(files)
    for signal, program in [("INT", "false"), ("HUP", "false"), ("TERM", "/srv/app/v1/server")]:
        interrupt(signal, "new", program)
        assert (host.run(files), get(host, "slow", "/variables")) == (before, "old,"), signal
    host.run("registryctl uninstall slow --delete-variables")


def mistakes(host: Host) -> None:
    command = "registryctl install same --version v1"
    for script in (f"{command} -- /srv/app/v1/server", "registryctl deploy same v9 --steps 100 --hold 1s"):
        assert "every version starts the same program" in host.run(f"{script} 2>&1")
    output = failure(host, f"{command} --env KEY=hunter3 -- sh -c 'seq 50; echo key $KEY; exit 3'")
    assert "key [masked]" in output and "hunter3" not in output and "restored the previous" in output, output
    assert "cannot reload flux-run@same.service: the replacement failed" in output, output
    output = failure(host, f"{command} --deadline 8s -- python3 -m http.server --bind 127.0.0.1 '$PORT'")
    assert "only on loopback" in output and ": key " not in output, output
    host.run("registryctl uninstall same")


def limits(host: Host) -> None:
    unit = "flux-run@small"
    host.run(install("small", "--memory 300MiB --before-deploy 'sleep 1; cp /proc/self/oom_score_adj ~/rank'"))
    assert [host.unit(unit, key) for key in ("MemoryMax", "OOMPolicy")] == [str(300 << 20), "continue"]
    supervisor = host.unit(unit, "MainPID")
    own, on_trial = map(int, host.run(f"cat /proc/{supervisor}/oom_score_adj /var/lib/flux-run/small/rank").split())
    assert own < int(get(host, "small", "/rank")) < on_trial
    eventually("the program's output", lambda: "started" in host.output(f"journalctl -o cat -u {unit}").splitlines())
    host.run(f"kill {supervisor}")
    eventually("a restart after exit code 0", lambda: [host.unit(unit, it) for it in ("NRestarts", "ActiveState")] == ["1", "active"])


def removal(host: Host) -> None:
    output = failure(host, "(cd /srv/app/v1; registryctl install lost --env KEY=1 -- python3 server)")
    assert "can't open file" in output and "--directory ." in output, output
    assert placed(host) == {"old", "small", "web"}
    host.run("registryctl uninstall web; systemctl stop flux-run@old; registryctl uninstall old --host 10.0.0.1")
    assert placed(host) == {"small"}
    assert host.run("ls /etc/flux/variables").split() == ["old.env", "web.env"]


def main(base: str, work: str, packages: str) -> None:
    (Path(work) / "ssh").mkdir(parents=True)
    with Site(base, work) as site:
        host = Host(site, 1, packages)
        for version in ("v1", "v2"):
            program = host.root / "srv/app" / version / "server"
            program.parent.mkdir(parents=True)
            program.write_text(SERVER)
            program.chmod(0o755)
        host.run("apt-get install -y ./flux_*.deb; registryctl init")
        for test in (lasting_user, variables, commands, paths_and_users, later_releases, stop_first, interruptions, mistakes, limits, removal):
            test(host)
            print(f"install: {test.__name__} passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
