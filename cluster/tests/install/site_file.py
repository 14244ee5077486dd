"""Runs Miniflux, unmodified, from one flux.yaml: with PostgreSQL, a worker and a scheduled job, through SSH and under load.

Usage: site_file.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY

The steps build on each other. The computer and the hosts are those of one_computer.py.
"""

import contextlib
import re
import shutil
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from floating_site import await_no_finding, findings
from guide import GUIDE, Host, create_ssh_key, download
from hosts import PEBBLE, SITE
from kills import kill_at
from machines import Site, eventually
from one_computer import FLOATING, World, guide, init

MINIFLUX = "miniflux.app/v2@v2.3.6"
LOG = "/var/log/flux-balancer/access.log"
APPLY = "registryctl apply --hold 1s"
FILE = f"""\
context: default
x-miniflux: &miniflux
  uses: db
  env-file: [db.env, shared.env]
services:
  web:
    <<: *miniflux
    upload: build
    directory: /srv/miniflux/{{version}}
    route: {SITE}
    health-path: /healthcheck
    before-deploy: ./miniflux -migrate
    env: {{ DISABLE_SCHEDULER_SERVICE: 1 }}
    command: [./miniflux]
  worker:
    <<: *miniflux
    release-of: web
    port: none
    ready-after: 1s
    env: {{ DISABLE_HTTP_SERVICE: 1 }}
    command: [./miniflux]
  cleanup:
    <<: *miniflux
    release-of: web
    schedule: '*/10 * * * * *'
    ttl: 10s
    command: [sh, -c, 'echo $FLUX_RUN $FLUX_RUN_TIME >>$HOME/times; sleep 4; exec ./miniflux -run-cleanup-tasks']
  db:
    on: host-3
    internal: true
    tcp-port: 5432
    env-file: db.env
    command: [/srv/pg/start]
"""
SHARED = "DATABASE_URL=postgres://postgres:${POSTGRES_PASSWORD}@${DB_HOST}:${DB_PORT}/postgres?sslmode=disable\nMETRICS_USERNAME=flux\nMETRICS_PASSWORD=first\n"
# The files and the processes that an `apply` without an effect must leave as they are.
STATE = "find /etc/flux -type f ! -name client.env ! -name balancer.yaml | sort | xargs md5sum; grep -v serviceRegistryURL /etc/flux/balancer.yaml"
PROCESSES = "pgrep -a -x miniflux | grep -v cleanup; systemctl show --value -p MainPID flux-balancer 'flux-run@*'"


def block(page: str, language: str, text: str) -> str:
    """Returns the block of a guide that has `text`, with this test's user."""
    blocks = re.findall(rf"(?s)```{language}\n(.*?)```", GUIDE.with_name(page).read_text())
    return next(found for found in blocks if text in found).replace("root@", "ops@")


def write(world: World, name: str, text: str) -> None:
    (world.computer.root / "root" / name).write_text(text)


def edit(world: World, old: str, new: str, name: str = "flux.yaml") -> None:
    text = (world.computer.root / "root" / name).read_text()
    assert old in text, f"{name} lacks {old}"
    write(world, name, text.replace(old, new))


def run(world: World, command: str, code: int = 0) -> str:
    output = world.computer.run(f"code=0; {{ {command}\n}} 2>&1 || code=$?; echo; echo $code")
    print(f"$ {command}\n{output}")
    assert output.split()[-1] == str(code), f"expected the exit code {code}"
    return output


def production(world: World) -> list[Host]:
    return [host for name, host in world.hosts.items() if name != "d"]


def state(world: World) -> list[str]:
    return [host.output(f"{STATE}; {PROCESSES}") for host in production(world)]


def status(world: World) -> str:
    """Requests the login page, which stores a session in the database."""
    curl = ["curl", "-s", "-m", "30", "--noproxy", "*", "--cacert", str(world.internet.files / "root.pem"), "-o", "/dev/null", "-w", "%{http_code}"]
    command = ["ip", "netns", "exec", world.visitor, *curl, "--resolve", f"{SITE}:443:{FLOATING}", f"https://{SITE}/"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


@contextlib.contextmanager
def visitors(world: World) -> Iterator[None]:
    """No request may fail during the block."""
    statuses: Counter[str] = Counter()
    stop = threading.Event()

    def visit() -> None:
        while statuses.total() < 20_000 and not stop.wait(0.1):
            statuses[status(world)] += 1

    thread = threading.Thread(target=visit)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    print(f"requests: {dict(statuses)}")
    assert set(statuses) == {"200"}, statuses


def copies(host: Host) -> set[tuple[str, str, str]]:
    """Returns the directory, the command and the shared secret of the server and the worker."""
    script = """for pid in $(pgrep -x miniflux); do
        echo "$(readlink /proc/$pid/cwd)|$(xargs -0 </proc/$pid/cmdline)|$(grep -z ^METRICS_PASSWORD= /proc/$pid/environ | tr -d '\\0')"; done"""
    rows = [line.split("|") for line in host.output(script).splitlines() if "cleanup" not in line and line.startswith("/")]
    return {(directory.split("/")[-1], command, secret.split("=")[-1]) for directory, command, secret in rows}


def check_copies(hosts: list[Host], version: str, command: str, secret: str) -> None:
    for host in hosts:
        assert copies(host) == {(version, command, secret)}, (host.name, copies(host))


def await_only_past_runs(world: World) -> None:
    """A run that has failed or was lost stays a warning for ten minutes."""
    eventually("doctor finds nothing else", lambda: {(it["check"], it["severity"]) for it in findings(world.computer)} <= {("jobs", "warning")}, 120)


def add_postgres(world: World, host: Host) -> None:
    shutil.copytree(download(world.site, "postgresql"), host.root / "root/postgresql")
    script = re.sub(r"(?m)^   ", "", block("state.md", "sh", "initdb")).replace("/17/", "/15/")
    (host.root / "srv/pg").mkdir()
    (host.root / "srv/pg/start").write_text(script)
    host.run("""
        mkdir /etc/postgresql-common; echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf
        DEBIAN_FRONTEND=noninteractive dpkg --force-unsafe-io --force-confold -i postgresql/*.deb >/dev/null; chmod +x /srv/pg/start
    """)


def empty_hosts(world: World) -> None:
    need = [GUIDE.parents[2] / ".ci/need", "--go", MINIFLUX]
    [program] = (path for path in Path(subprocess.check_output(need, text=True).strip()).iterdir() if path.name != "complete")
    (world.computer.root / "root/build").mkdir()
    shutil.copy(program, world.computer.root / "root/build/miniflux")
    add_postgres(world, world.hosts["c"])
    write(world, "flux.yaml", FILE)
    write(world, "db.env", "POSTGRES_PASSWORD=swordfish\n")
    write(world, "shared.env", SHARED)
    run(world, guide("Create the cluster"))
    output = run(world, guide("Run a service"))
    assert "swordfish" not in output
    assert status(world) == "200"
    check_copies(production(world), "v1", "./miniflux", "first")
    await_no_finding(world.computer)
    run(world, "registryctl job run cleanup >>requested")


def repetitions_change_nothing(world: World) -> None:
    before = state(world)
    for command in (APPLY, f"{APPLY} --version v1", "registryctl describe >described.yaml; cat described.yaml; registryctl apply -f described.yaml --prune"):
        since = time.monotonic()
        output = run(world, command)
        print(f"that took {time.monotonic() - since:.1f} s")
        assert "nothing to change" in output and "swordfish" not in output
    edit(world, "health-path", "helth-path")
    assert "flux.yaml:11: web: unknown key \"helth-path\"; did you mean health-path?" in run(world, APPLY, 2)
    edit(world, "helth-path", "health-path")
    assert state(world) == before


def changes_fail_no_request(world: World) -> None:
    with visitors(world):
        run(world, f"{APPLY} --version v2")
        check_copies(production(world), "v2", "./miniflux", "first")

        edit(world, "=first", "=second", "shared.env")
        assert "second" not in run(world, APPLY)
        check_copies(production(world), "v2", "./miniflux", "second")

        edit(world, "services:\n", f"balancers:\n  accessLog: {LOG}\n  policies: {{ office: {{ allow: [203.0.113.0/24] }} }}\nservices:\n")
        edit(world, "    health-path", "    policy: office\n    health-path")
        run(world, APPLY)
    for host in production(world):
        assert host.output(f"curl -sk -o /dev/null -w %{{http_code}} --resolve {SITE}:443:{host.address} https://{SITE}/inside") == "403"
        eventually("the request is logged", lambda host=host: '"/inside"' in host.output(f"cat {LOG}"))


def each_version_has_its_command(world: World) -> None:
    # Neither command works with the other version's files.
    world.computer.run("mkdir build/bin; mv build/miniflux build/bin")
    edit(world, "./miniflux", "bin/miniflux")
    edit(world, "=second", "=third", "shared.env")
    with visitors(world):
        run(world, f"{APPLY} --version v3")
        check_copies(production(world), "v3", "bin/miniflux", "third")
        run(world, "registryctl rollback web; registryctl rollback worker; registryctl rollback cleanup")
        check_copies(production(world), "v2", "./miniflux", "second")
        world.hosts["b"].run("systemctl restart flux-run@web flux-run@worker")
        check_copies(production(world), "v2", "./miniflux", "second")
        run(world, "registryctl job run cleanup >>requested")
        assert "./miniflux" in run(world, "registryctl describe >described.yaml; cat described.yaml")
        run(world, "registryctl apply -f described.yaml")
        check_copies(production(world), "v2", "./miniflux", "second")
        run(world, f"{APPLY} --version v3")
    check_copies(production(world), "v3", "bin/miniflux", "third")
    await_no_finding(world.computer)


def failures_leave_the_site_as_it_was(world: World) -> None:
    before = state(world)
    world.computer.run("cp flux.yaml good.yaml")
    with visitors(world):
        edit(world, "command: [bin/miniflux]", "command: [bin/miniflux, -no-such-flag]")
        edit(world, f"route: {SITE}", f"route: [{SITE}, new.example.com]")
        output = run(world, f"{APPLY} --version v4", 7)
        assert output.index("added new.example.com") < output.index("starting v4"), "a policy must precede the new version"
        assert "has not touched worker, cleanup" in output
        assert "new.example.com" not in run(world, "registryctl routes")
        assert state(world) == before

        edit(world, LOG, "/no/such/directory/access.log")
        assert "flux.yaml:6: " in run(world, f"{APPLY} --version v4", 2)
        assert state(world) == before
    assert "nothing to change" in run(world, f"mv good.yaml flux.yaml; {APPLY}")


def killed_command_continues(world: World) -> None:
    edit(world, "=third", "=fourth", "shared.env")
    edit(world, "    health-path", "    max-requests: 50\n    health-path")
    edit(world, "  db:\n", "  extra: { on: host-1, port: none, ready-after: 1s, command: [sleep, infinity] }\n  db:\n")
    command = f"{APPLY} --version v5"
    with visitors(world):
        for point in ("balancer", "label", "release", "install", "deploy"):
            kill_at(world.computer, f"apply-{point}", command)
            check_copies(production(world), "v3", "bin/miniflux", "third")
        world.kill_at(command, "web: trial")
        kill_at(world.computer, "apply-routes", command)
        world.computer.run(f"{command} >first.log 2>&1 & first=$!; until grep -q '^worker' first.log; do kill -0 $first; sleep 0.1; done")
        second = world.computer.run(f"{command} 2>&1 || true; wait $first")
        assert "another `apply` is running" in second or "nothing to change" in second, second
    check_copies(production(world), "v5", "bin/miniflux", "fourth")

    world.computer.run("sed -i /extra:/d flux.yaml")
    assert "--prune removes" in run(world, APPLY)
    kill_at(world.computer, "apply-uninstall", f"{APPLY} --prune")
    run(world, f"{APPLY} --prune")
    assert "extra" not in run(world, "registryctl services")
    await_no_finding(world.computer)


def job_survives_the_loss_of_its_host(world: World) -> None:
    """The host that dies has the leader and a run in progress. It misses a deploy with new settings."""
    victim, others = world.hosts["b"], [world.hosts["a"], world.hosts["c"]]
    world.computer.run("registryctl cluster transfer 2")
    for host in others:
        host.run("systemctl stop flux-run@cleanup")
    eventually("a run begins", lambda: victim.output("pgrep -xf 'sleep 4'"))
    victim.run("sync /var/lib/flux-run/cleanup/times")
    world.set_links(victim, "down")
    victim.lose_power()
    for host in others:
        host.run("systemctl start flux-run@cleanup")
    eventually("the run is lost", lambda: "lost" in world.computer.output("registryctl job history cleanup"), 120)
    eventually("the host is down", lambda: '"state":"down"' in world.computer.output("registryctl hosts -o json"), 120)

    edit(world, "=fourth", "=fifth", "shared.env")
    with visitors(world):
        assert "skipping host-2, which is down" in run(world, f"{APPLY} --version v6")
        check_copies(others, "v6", "bin/miniflux", "fifth")
        world.set_links(victim, "up")
        victim.boot()
        eventually("the host is back", lambda: '"state":"down"' not in world.computer.output("registryctl hosts -o json"), 120)
        world.computer.run("mv build build.away")
        run(world, APPLY)
    check_copies(production(world), "v6", "bin/miniflux", "fifth")
    runs = [line.split() for host in production(world) for line in host.output("cat /var/lib/flux-run/cleanup/times").splitlines()]
    # The time of a run on request may be that of a scheduled one.
    requested = re.findall(r"run (\d+) has succeeded", world.computer.run("cat requested"))
    times = [due for number, due in runs if number not in requested]
    assert len(runs) == len(times) + 2 == len({number for number, _ in runs}), runs
    print(f"the job has run {len(times)} times")
    assert len(times) == len(set(times)) > 10, sorted(times)

    edit(world, "-run-cleanup-tasks", "-no-such-flag")
    run(world, APPLY)
    eventually("doctor reports the failed run", lambda: any("has failed on" in it["message"] for it in findings(world.computer)))
    edit(world, "-no-such-flag", "-run-cleanup-tasks")
    run(world, APPLY)
    await_only_past_runs(world)


def fourth_host(world: World) -> None:
    new = world.boot("e", 5)
    run(world, f"{init('abce')} || [ $? = 1 ]; registryctl hosts float {FLOATING} --on all")
    with visitors(world):
        run(world, APPLY)
        check_copies([new], "v6", "bin/miniflux", "fifth")
        assert LOG in new.run("cat /etc/flux/balancer.yaml")
        await_only_past_runs(world)
        run(world, "registryctl rollback web; registryctl rollback worker")
    check_copies(production(world), "v5", "bin/miniflux", "fourth")
    world.computer.run("mv build.away build")


def ci_deploys_without_secrets(world: World) -> None:
    page = "second-week.md"
    run(world, block(page, "sh", "ssh-keygen") + block(page, "sh", "useradd").replace("ops@c", "ops@c ops@e"))
    job = "mkdir job; cp -r build flux.yaml ci.token job; cd job; export XDG_CONFIG_HOME=$PWD/config VERSION=v7; eval $(ssh-agent); ssh-add ../ci.key"
    commands = block(page, "sh", "--deploy-only").replace("ci@c", "ci@c,ci@e").replace("apply", "apply --hold 1s").strip().replace("\n", " && ")
    with visitors(world):
        assert "--deploy-only" in run(world, f"({job}; trap 'ssh-agent -k' EXIT; {commands} && ! registryctl apply)")
    check_copies(production(world), "v7", "bin/miniflux", "fifth")


def staging_leaves_production_alone(world: World) -> None:
    page, staging = "second-week.md", world.boot("d", 4)
    add_postgres(world, staging)
    before = state(world)
    run(world, block(page, "sh", "--context staging") + "[ $? -le 1 ]")
    overrides = "    env-file: [db.env, shared.env]\n  db: { on: host-4 }\n  cleanup:\n"
    write(world, "staging.yaml", block(page, "yaml", "staging.yaml").replace("    env-file: staging.env\n", overrides))
    run(world, block(page, "sh", "-f staging.yaml").strip() + " --prune")
    check_copies([staging], "v2", "bin/miniflux", "fifth")
    edit(world, "  cleanup:\n", "  cleanup:\n  worker:\n", "staging.yaml")
    run(world, "registryctl apply -f flux.yaml -f staging.yaml --prune")
    assert "worker" not in run(world, "registryctl services --context staging")
    assert "the file is for the context default" in run(world, "registryctl apply --context staging --prune", 2)
    assert "nothing to change" in run(world, "registryctl apply --prune")
    assert state(world) == before and status(world) == "200"


def missing_dns_records_delay_no_service(world: World) -> None:
    server = "[/usr/bin/flux-cluster, release, --host, 0.0.0.0, --version, v1]"
    services = "".join(f"  {name}: {{ on: host-1, route: {name}.example.com, command: {server} }}\n" for name in ("first", "second"))
    edit(world, "  db:\n", f"{services}  db:\n")
    changes, warning = run(world, APPLY).split("a certificate is missing")
    assert "second: applying its settings" in changes and "does not resolve to a balancer" in warning


def main(base: str, work: str, packages: str) -> None:
    subprocess.run([PEBBLE, "--install"], check=True)
    create_ssh_key(Path(work))
    with Site(base, work) as site:
        world = World(site, packages)
        for step in (
            empty_hosts,
            repetitions_change_nothing,
            changes_fail_no_request,
            each_version_has_its_command,
            failures_leave_the_site_as_it_was,
            killed_command_continues,
            job_survives_the_loss_of_its_host,
            fourth_host,
            ci_deploys_without_secrets,
            staging_leaves_production_alone,
            missing_dns_records_delay_no_service,
        ):
            since = time.monotonic()
            step(world)
            print(f"site_file: {step.__name__} passed in {time.monotonic() - since:.0f} s")


if __name__ == "__main__":
    main(*sys.argv[1:])
