"""Runs releases in containers, and the project's own image. run.sh provides the namespaces.

Usage: containers.py PATH/TO/cluster WORK_DIRECTORY BASE_IMAGE.tar [TEST...]
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import daemons
from testkit import LocalCluster, free_port, request, wait_until

PROGRAM, WORK = Path(sys.argv[1]), Path(sys.argv[2])
CHECKOUT = Path(__file__).parents[4]
REGISTRYCTL = str(WORK / "registryctl")
TIMEOUT_S = 90
DOCKER, IMAGES = daemons.docker(WORK), daemons.image_registry(WORK)
SHOP = f"{daemons.REGISTRY}/shop"


def run(*argv: str, code: int = 0) -> str:
    result = subprocess.run(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=300, check=False)
    assert result.returncode == code, f"{' '.join(argv)} exited with {result.returncode}: {result.stdout}"
    return result.stdout


def images() -> list[str]:
    """Returns the image of each container that `registryctl run` has started."""
    return run("docker", "ps", "--all", "--filter", "label=flux.run", "--format", "{{.Image}}").split()


class Host:
    """A `registryctl run web`."""

    def __init__(self, name: str, *arguments: str) -> None:
        self.path = WORK / f"{name}.log"
        with self.path.open("w") as log:
            argv = [REGISTRYCTL, "run", "web", "--host", "127.0.0.1", "--ttl", "5s", *arguments]
            self.process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)

    def logged(self, text: str) -> "Host":
        wait_until(f"{self.path.name} has {text!r}", lambda: text in self.path.read_text(), TIMEOUT_S)
        return self

    def refused(self, text: str) -> None:
        """Expects an exit with this message before any health check."""

        def has_started() -> bool:
            return any(it in self.path.read_text() for it in ("waiting for the health check", "healthy and registered"))

        wait_until(f"{self.path.name} has a result", lambda: self.process.poll() is not None or has_started(), TIMEOUT_S)
        assert not has_started(), f"the container has started, instead of the refusal {text!r}"
        assert self.process.returncode != 0 and text in self.path.read_text(), self.path.read_text()

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(TIMEOUT_S) == 0, "the stop failed"


@contextmanager
def cluster(name: str) -> Iterator[str]:
    """Yields the URL of the balancer of a new cluster."""
    local = LocalCluster(str(PROGRAM), WORK / name)
    local.run("up", "--detach", "--free-ports", "--nodes", "1", "--balancers", "1", "--backends", "0")
    status = local.status()
    os.environ["REGISTRY_ENDPOINTS"] = status["nodes"][0]["rest"]
    yield status["balancers"][0]["http"]
    assert images() == [], "containers were left behind"
    local.run("down")


@contextmanager
def load(url: str) -> Iterator[Counter[str]]:
    """Sends GETs and POSTs, none of which may fail, and counts the versions that respond."""
    versions: Counter[str] = Counter()
    failures: list[str] = []
    done = threading.Event()

    def send() -> None:
        end = time.monotonic() + 300
        while not done.wait(0.02) and time.monotonic() < end:
            for method in ("GET", "POST"):
                try:
                    response = request(method, f"{url}/")
                    assert response.status == 200, f"{method} got {response.status}: {response.text}"
                    versions[response.text] += 1
                except (OSError, AssertionError) as error:
                    failures.append(str(error))

    thread = threading.Thread(target=send, daemon=True)
    thread.start()
    yield versions
    done.set()
    thread.join()
    assert not failures, f"{len(failures)} requests failed: {failures[:5]}"


def build_releases() -> None:
    context = WORK / "release"
    context.mkdir()
    shutil.copy(CHECKOUT / "cluster/tests/it/deploys/follow/release.py", context)
    (context / "Dockerfile").write_text(
        "FROM localhost/base:1\nCOPY release.py /\nARG VERSION\nENV BUILT=$VERSION HOST=0.0.0.0\n"
        # The image's own version and port, whatever the variables say.
        'CMD ["sh", "-c", "PORT=3000 python3 /release.py $BUILT"]\n'
    )
    for version in ("good1", "good2", "errors", "crash"):
        tag = f"localhost/web:{version}"
        run("docker", "build", "--network=none", "--build-arg", f"VERSION={version}", "-t", tag, str(context))


# The first process of a container ignores a signal that it has no handler for.
RELEASE = ["--image", "localhost/web:{version}", "--container-port", "3000", "--", "--init"]


def replacement() -> None:
    with cluster("replacement") as url:
        version = WORK / "VERSION"
        version.write_text("good1")
        host = Host("replaced", "--version-file", str(version), *RELEASE).logged("ready: confirmed")
        with load(url) as versions:
            version.write_text("good2")
            run(REGISTRYCTL, "reload", str(host.process.pid))
            version.write_text("absent")
            assert "cannot pull localhost/web:absent" in run(REGISTRYCTL, "reload", str(host.process.pid), code=1)
        assert set(versions) == {"good1", "good2"}, versions
        assert images() == ["localhost/web:good2"]
        host.stop()


def host_network() -> None:
    with cluster("host_network") as url:
        command = ["--", "--network", "host", "--", "sh", "-c", "exec python3 /release.py $FLUX_VERSION"]
        host = Host("on-host", "--version", "good7", "--grace", "1s", "--image", "localhost/web:good1", *command)
        host.logged("ready: confirmed")
        assert request("GET", f"{url}/").text == "good7"
        host.process.terminate()
        assert host.process.wait(TIMEOUT_S) == 137
        host.logged("still running 1s after SIGTERM")


def leftovers() -> None:
    with cluster("leftovers"):
        bystander, killed, with_guard = (Host(name, "--version", "good1", *RELEASE) for name in ("a", "b", "c"))
        for host in (bystander, killed, with_guard):
            host.logged("ready: confirmed")
        killed.process.kill()
        wait_until("the container of a killed run is gone", lambda: len(images()) == 2, TIMEOUT_S)
        # systemd kills all processes of a unit together.
        pid = with_guard.process.pid
        with_guard.process.send_signal(signal.SIGSTOP)
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            os.kill(int(child), signal.SIGKILL)
        with_guard.process.kill()
        with_guard.process.wait()
        successor = Host("d", "--version", "good2", *RELEASE).logged("left behind").logged("ready: confirmed")
        assert sorted(images()) == ["localhost/web:good1", "localhost/web:good2"]
        bystander.stop()
        successor.stop()
        assert Host("crash", "--version", "crash", *RELEASE).process.wait(TIMEOUT_S) == 3


def deploys() -> None:
    with cluster("deploys") as url:
        flags = ["--follow", "--version", "good1", "--state-dir", str(WORK / "state"), *RELEASE]
        hosts = [Host(f"host-{number}", *flags) for number in (1, 2)]
        for host in hosts:
            host.logged("ready: confirmed")
        with load(url) as versions:
            for version, evidence in [("absent", "cannot pull"), ("crash", "exited with 3"), ("errors", "got 500")]:
                output = run(REGISTRYCTL, "deploy", "web", version, code=7)
                assert evidence in output, output
                assert images() == ["localhost/web:good1"] * 2
            run(REGISTRYCTL, "deploy", "web", "good2", "--hold", "1s")
            assert images() == ["localhost/web:good2"] * 2
            run(REGISTRYCTL, "rollback", "web")
            assert images() == ["localhost/web:good1"] * 2
        assert set(versions) == {"good1", "good2"}, versions
        for host in hosts:
            host.stop()


def container() -> str:
    """Returns the id of the only container of `registryctl run`."""
    [found] = run("docker", "ps", "--quiet", "--filter", "label=flux.run").split()
    return found


def serves(url: str, text: str) -> None:
    wait_until(f"{text} serves", lambda: request("GET", f"{url}/").text == text, TIMEOUT_S)


def variables() -> None:
    """Variables reach the container and --before-deploy, but neither the engine's command nor the process list."""
    with cluster("variables"):
        file = WORK / "web.env"
        file.write_text("export KEY='hunter2\nmore'\nDOCKER_HOST=unix:///hunter2\nPORT=1\nQUOTED=' \"a\" #b '\n")
        flags = ["--env-file", str(file), "--before-deploy", "echo migrated $BUILT $QUOTED"]
        host = Host("variables", "--version", "good1", *flags, *RELEASE, "-e", "OWN=1").logged("ready: confirmed")
        host.logged('migrated good1 "a" #b')
        values = run("docker", "exec", container(), "printenv", "KEY", "DOCKER_HOST", "PORT", "QUOTED", "OWN")
        assert values == 'hunter2\nmore\nunix:///hunter2\n3000\n "a" #b \n1\n', values
        assert "hunter2" not in run("ps", "-eww", "-o", "args")
        [found] = json.loads(run("docker", "inspect", container()))
        assert found["HostConfig"]["LogConfig"]["Config"]["max-size"] == "10m"
        host.stop()


def commands() -> None:
    """`exec` runs in the image of an installed service, in place of its entry point."""
    ctl = ["env", "-u", "REGISTRY_ENDPOINTS", REGISTRYCTL, "--root", str(WORK / "host")]
    run(*ctl, "init", "--address", "127.0.0.9")
    (WORK / "host/etc/flux/services/web.env").write_text(f"DOCKER_HOST={os.environ['DOCKER_HOST']}\n")
    flags = ["--version", "good2", "--env", "KEY=1", "--user", "7", "--state-dir", str(WORK / "host")]
    run(*ctl, "install", "web", *flags, *RELEASE, "--entrypoint", "false")
    output = run(*ctl, "exec", "web", "--", "sh", "-c", "echo $BUILT $KEY $(id -u); exit 9", code=9)
    assert (output, images()) == ("good2 1 7\n", []), output


def foreign_volumes() -> None:
    """A copy must not write to a volume while a container that flux does not own can write to it."""

    def start(name: str, volume: str, *flags: str) -> Host:
        return Host(name, "--version", "good1", *flags, *RELEASE, "--volume", volume)

    with cluster("foreign_volumes"):
        for name, volume in [("writer", "written:/y"), ("reader", "read:/y:ro"), ("stopped", "left:/y")]:
            run("docker", "run", "--detach", "--init", "--name", name, "--volume", volume, "localhost/base:1", "sleep", "600")
        run("docker", "stop", "stopped")
        allowed = [
            start("overlap", "written:/x", "--overlap"),
            start("shares", "written:/x", "--share-volumes", "--stop-first"),
            start("reads-only", "written:/x:ro"),
            start("beside-reader", "read:/x"),
            start("after-stop", "left:/x"),
        ]
        for host in allowed:
            host.logged("ready: confirmed")
        for host in allowed:
            host.stop()
        start("second-writer", "written:/x", "--stop-first").refused("the container writer is using the volume written")
        assert "--overlap" not in (WORK / "second-writer.log").read_text()
        run("docker", "rm", "--force", "writer", "reader", "stopped")


def moved_volumes() -> None:
    """The next major version of a database declares its volume at another path."""
    for version, volume in [("good17", "/db/data /db/empty"), ("good18", "/db")]:
        (WORK / "release/Dockerfile").write_text(f"FROM localhost/web:good1\nENV BUILT={version}\nVOLUME {volume}\n")
        run("docker", "build", "--network=none", "-t", f"localhost/web:{version}", str(WORK / "release"))
    with cluster("moved_volumes"):
        flags = ["--follow", "--version", "good17", "--state-dir", str(WORK / "database"), *RELEASE]
        host = Host("database", *flags).logged("ready: confirmed")
        first = container()
        run("docker", "exec", first, "sh", "-c", "echo kept >/db/data/row")
        deploy = [REGISTRYCTL, "deploy", "web", "good18", "--hold", "0s"]
        assert "--abandon-volume /db/data" in run(*deploy, code=7)
        reload = [REGISTRYCTL, "reload", str(host.process.pid), "--", "web", "--host", "127.0.0.1"]
        assert "--abandon-volume /db/data" in run(*reload, *flags, "--volume", "other:/db/data", code=1)
        assert container() == first, "the database was stopped"

        host.stop()
        host = Host("abandons", "--abandon-volume", "/db/data/", *flags).logged("ready: confirmed")
        assert "does not use the data at /db/data" in run(*deploy)
        run("docker", "exec", container(), "sh", "-c", "echo new >/db/row")
        assert "flux.web.1.db" in run(REGISTRYCTL, "rollback", "web")
        assert run("docker", "exec", container(), "sh", "-c", "read row </db/data/row; echo $row") == "kept\n"
        host.stop()


def host_names() -> None:
    """A container with a volume finds its data under the same host name, also one that an earlier release has started."""

    def host_name() -> str:
        return run("docker", "exec", container(), "cat", "/etc/hostname").strip()

    with cluster("host_names"):
        flags = ["--version", "good1", "--state-dir", str(WORK / "queue"), *RELEASE, "--volume", "queue:/queue"]
        host = Host("named", *flags).logged("ready: confirmed")
        assert host_name() == "web-1"
        Host("twin", *flags).refused("is using the volume queue")
        label = run("docker", "inspect", "--format", '{{index .Config.Labels "flux.run"}}', container()).strip()
        host.stop()

        earlier = ["--name", "flux-web-earlier", "--label", f"flux.run={label}", "--volume", "queue:/queue"]
        run("docker", "run", "--detach", "--init", *earlier, "localhost/base:1", "sleep", "600")
        random_name = host_name()
        for log in ("adopts", "remembers"):
            host = Host(log, *flags).logged("ready: confirmed")
            assert host_name() == random_name
            host.stop()


def database_without_volume() -> None:
    with cluster("database_without_volume"):
        flags = ["--version", "good1", "--internal", "--tcp-port", "6379", "--state-dir", str(WORK / "cache")]
        Host("forgetful", *flags, *RELEASE).refused("has --tcp-port and no volume")
        Host("stateless", *flags, "--overlap", *RELEASE).logged("ready: confirmed").stop()
    ctl = ["env", "-u", "REGISTRY_ENDPOINTS", REGISTRYCTL, "--root", str(WORK / "cache-host")]
    run(*ctl, "init", "--address", "127.0.0.9")
    (WORK / "cache-host/etc/flux/services/web.env").write_text(f"DOCKER_HOST={os.environ['DOCKER_HOST']}\n")
    assert "has --tcp-port and no volume" in run(*ctl, "install", "web", *flags, *RELEASE, code=2)
    run(*ctl, "install", "web", *flags, *RELEASE, "--volume", "/data")


def grace_periods() -> None:
    """Each program exits 14 s after SIGTERM, if that reaches it. Only some may take that long."""
    job = "trap 'sleep 14; exit 0' TERM; sleep 600 & wait"
    server = "PORT=3000 python3 /release.py good1 & wait"
    saving = f"trap 'for n in $(seq 14); do seq 9999 >>/data/dump; sleep 1; done; exit 0' TERM; {server}"
    idle = f"trap 'sleep 14; exit 0' TERM; {server}"
    worker = ["--port", "none", "--ready-after", "1s", "--image", "localhost/base:1", "--"]
    database = [*RELEASE[:-1], "--volume"]
    cases = {
        "job": (0, [*worker, "--", "sh", "-c", job]),
        "job-behind-init": (0, [*worker, "--init", "--", "sh", "-c", job]),
        "no-handler": (137, [*worker, "--", "sleep", "600"]),
        "saving": (0, [*database, "saved:/data", "--", "sh", "-c", saving]),
        "idle": (137, [*database, "idle:/data", "--", "sh", "-c", idle]),
    }
    with cluster("grace_periods"):
        hosts = {
            name: Host(name, "--version", "good1", "--state-dir", str(WORK / name), *flags).logged(": ready")
            for name, (_, flags) in cases.items()
        }
        for host in hosts.values():
            host.process.terminate()
        codes = {name: host.process.wait(TIMEOUT_S) for name, host in hosts.items()}
        assert codes == {name: code for name, (code, _) in cases.items()}, codes
        hosts["no-handler"].logged("still running 10s after SIGTERM")


def network_aliases() -> None:
    with cluster("network_aliases"):
        run("docker", "network", "create", "project")
        flags = ["--version", "good1", *RELEASE, "--network", "project"]
        plain, aliased = Host("no-alias", *flags), Host("alias", *flags, "--network-alias", "web")
        for host in (plain, aliased):
            host.logged("ready: confirmed").stop()
        assert "bypass the balancers" not in plain.path.read_text()
        assert "bypass the balancers" in aliased.path.read_text(), "there is no warning about the alias"


def internal_networks() -> None:
    """Docker publishes no port on an internal network, so only a worker can run there."""
    with cluster("internal_networks"):
        run("docker", "network", "create", "--internal", "closed")
        worker = ["--port", "none", "--ready-after", "1s", "--image", "localhost/base:1"]
        Host("closed-worker", *worker, "--", "--init", "--network", "closed", "--", "sleep", "600").logged("ready").stop()
        Host("closed", "--version", "good1", *RELEASE, "--network", "closed").refused("the network closed is internal")


def engine_restarts() -> None:
    with cluster("engine_restarts") as url:
        flags = ["--restart", "always", "--version", "good1", "--image", "localhost/web:good1"]
        script = "trap 'echo late words; exit 0' TERM; python3 /release.py good1 & wait"
        host = Host("restarted", *flags, "--", "--network=host", "--", "sh", "-c", script).logged("ready: confirmed")
        DOCKER.stop()
        host.logged("cannot list containers")
        DOCKER.start("--live-restore")
        serves(url, "good1")
        kept = container()
        with load(url):
            DOCKER.stop()
            DOCKER.start("--live-restore")
            wait_until("it attaches again", lambda: "attach --no-stdin" in run("ps", "-eww", "-o", "args"), TIMEOUT_S)
        assert container() == kept
        host.stop()
        assert host.path.read_text().count("late words") == 2
        DOCKER.stop()
        DOCKER.start()


def push(tag: str, behaviour: str) -> None:
    """Publishes an image as another machine would: no copy of it stays, and no local name changes."""
    name, source = f"{SHOP.replace('127.0.0.1', 'localhost')}:{tag}", run("docker", "create", "localhost/web:good1")
    command = f"CMD FLUX_VERSION={behaviour} exec python3 /release.py {behaviour}"
    run("docker", "commit", "--change", command, source.strip(), name)
    run("docker", "rm", source.strip())
    run("docker", "push", name)
    run("docker", "rmi", name)


def pulls() -> None:
    def deploy(version: str, code: int = 0) -> str:
        return run(REGISTRYCTL, "deploy", "web", version, "--steps", "100", "--hold", "100ms", code=code)

    with cluster("pulls") as url:
        IMAGES.start()
        push("a", "good1")
        flags = ["--follow", "--restart", "always", "--version", "a", "--state-dir", str(WORK / "pulls-state")]
        flags += ["--container-port", "3000"]
        host = Host("pulls", *flags, "--image", SHOP + ":{version}", "--", "--init").logged("ready: confirmed")
        first = container()
        deploy("a")
        assert container() == first
        push("a", "good8")
        with load(url):
            deploy("a")
            serves(url, "good8")
            for result in ("rolled back to the earlier image", "nothing changed"):
                assert result in run(REGISTRYCTL, "rollback", "web")
            run(REGISTRYCTL, "reload", str(host.process.pid))
        assert request("GET", f"{url}/").text == "good1"
        for tag, behaviour, served in [("a", "good2", 2), ("b", "crash", 2), ("b", "good3", 3), ("b", "crash", 3)]:
            push(tag, behaviour)
            deploy(tag, 7 if behaviour == "crash" else 0)
            assert request("GET", f"{url}/").text == f"good{served}"

        # Both names now stand for images that crash.
        run("docker", "tag", f"{SHOP}:b", f"{SHOP}:a")
        run("docker", "kill", container())
        serves(url, "good3")
        run(REGISTRYCTL, "reload", str(host.process.pid))
        run(REGISTRYCTL, "rollback", "web", "--to", "a")
        serves(url, "good2")
        run("docker", "rmi", f"{SHOP}:a")

        run("docker", "tag", "localhost/web:good1", f"{SHOP}:good1")
        deploy("good1")
        assert f"pulling {SHOP}:good1" not in host.path.read_text()
        for number, tag in enumerate("cde", 4):
            push(tag, f"good{number}")
            deploy(tag)
        tags = ["docker", "images", "--format", "{{.Tag}}", SHOP]
        wait_until("old images are gone", lambda: sorted(run(*tags).split()) == ["c", "d", "e", "good1"], TIMEOUT_S)

        push("f", "good7")
        IMAGES.stop()
        assert "used the present image" in run(REGISTRYCTL, "restart", "web", "--hold", "100ms")
        run(REGISTRYCTL, "deploy", "web", "f", "--detach", "--hold", "100ms")
        host.logged(f"cannot pull {SHOP}:f, retrying")
        IMAGES.start()
        serves(url, "good7")
        host.stop()
        IMAGES.stop()


def moved_tags() -> None:
    """A host that misses the deploy of a moved tag gets that deploy's image, although the tag has moved again."""

    def start(number: int) -> Host:
        flags = ["--follow", "--version", "latest", "--state-dir", str(WORK / f"moved-{number}"), "--container-port", "3000"]
        flags += ["--before-deploy", "true", "--image", SHOP + ":{version}"]
        return Host(f"moved-{number}", *flags, "--", "--init").logged("ready: confirmed")

    def versions() -> list[str]:
        instances = json.loads(run(REGISTRYCTL, "instances", "-o", "json"))["instances"]
        return [request("GET", instance["url"]).text for instance in instances]

    with cluster("moved_tags"):
        IMAGES.start()
        push("latest", "good1")
        hosts = [start(1), start(2)]
        hosts[1].stop()
        push("latest", "good2")
        run(REGISTRYCTL, "deploy", "web", "latest", "--manual", "--hold", "100ms", code=8)
        run(REGISTRYCTL, "promote", "web")
        push("latest", "good3")
        hosts[1] = start(2)
        assert versions() == ["good2", "good2"]

        migrations = sum(host.path.read_text().count("running --before-deploy") for host in hosts)
        run(REGISTRYCTL, "restart", "web", "--hold", "100ms")
        assert versions() == ["good3", "good3"]
        assert sum(host.path.read_text().count("running --before-deploy") for host in hosts) == migrations + 1
        # Only the digest leads to the earlier image now.
        earlier = run("docker", "images", "--quiet", "--filter", "dangling=true").split()
        assert earlier
        run("docker", "rmi", *earlier)
        run(REGISTRYCTL, "rollback", "web")
        assert versions() == ["good2", "good2"]
        for host in hosts:
            host.stop()


def build_stage(stage: str, tag: str, argument: str, context: Path) -> None:
    dockerfile = str(CHECKOUT / "cluster/deploy/container/Dockerfile")
    build = ["docker", "build", "--network=none", "-f", dockerfile, "--target", stage, "-t", tag]
    run("env", "DOCKER_BUILDKIT=1", *build, "--build-arg", argument, str(context))


def build_context() -> None:
    """Checks that the ignore file hides no source file from the compiler. `true` stands in for Cargo."""
    builder = WORK / "builder"
    builder.mkdir()
    (builder / "Dockerfile").write_text("FROM localhost/base:1\nRUN ln -s /bin/true /usr/local/bin/cargo\n")
    run("docker", "build", "--network=none", "-t", "localhost/builder", str(builder))
    build_stage("build", "localhost/sources", "BUILD_IMAGE=localhost/builder", CHECKOUT)
    copied = run("docker", "run", "--rm", "--network=none", "localhost/sources", "find", "-printf", "%P\n").splitlines()
    missing = set(run("git", "-C", str(CHECKOUT), "ls-files").splitlines()) - set(copied)
    assert not missing, f"the build context lacks {sorted(missing)}"
    assert ".git" not in copied, "the ignore file had no effect"


def own_image() -> None:
    build_stage("prebuilt", "localhost/flux", "BASE_IMAGE=localhost/base:1", PROGRAM.parent)
    rest, grpc, peer, http, admin, backend = (free_port() for _ in range(6))
    registry = f"http://127.0.0.1:{rest}"
    node = f"registry-node --id 1 --dir data --rest 127.0.0.1:{rest} --grpc 127.0.0.1:{grpc} --peer 127.0.0.1:{peer}"
    services = {
        "node": (f"{node} --members 1=127.0.0.1:{peer}", f"{registry}/readyz"),
        "backend": (
            f"flux-cluster backend --port {backend} --metrics-port 0 --registry {registry}",
            f"http://127.0.0.1:{backend}/health",
        ),
        "balancer": (
            f"balancer --host 127.0.0.1 --port {http} --admin 127.0.0.1:{admin} --registry {registry}",
            f"http://127.0.0.1:{admin}/readyz",
        ),
    }
    confined = ["--network=host", "--read-only", "--cap-drop=ALL", "--volume=/var/lib/flux", "--env=HEALTH_CA="]
    for name, (command, health) in services.items():
        options = ["--detach", "--name", name, *confined, "--env", f"HEALTH_URL={health}"]
        run("docker", "run", *options, "localhost/flux", *command.split())

    def is_healthy(name: str) -> bool:
        state = run("docker", "inspect", "--format", "{{.State.Status}} {{.State.Health.Status}}", name).split()
        assert state[0] == "running", run("docker", "logs", name)
        return state[1] == "healthy"

    wait_until("all containers are healthy", lambda: all(map(is_healthy, services)), TIMEOUT_S)
    identity = wait_until(
        "a request succeeds", lambda: request("GET", f"http://127.0.0.1:{http}/").json(), TIMEOUT_S, (AssertionError,)
    )
    assert identity == {"instance": f"hello-127.0.0.1-{backend}"}
    assert "hello" in run("docker", "exec", "node", "registryctl", "--endpoints", registry, "services")
    for name in reversed(services):
        run("docker", "stop", "-t", "30", name)
        assert run("docker", "wait", name).strip() == "0", run("docker", "logs", name)


def main() -> None:
    of_run = (replacement, host_network, leftovers, deploys, variables, commands, engine_restarts, pulls, moved_tags)
    beside_others = (foreign_volumes, moved_volumes, network_aliases, internal_networks)
    with_data = (host_names, database_without_volume, grace_periods)
    tests = {test.__name__: test for test in (*of_run, *with_data, *beside_others, build_context, own_image)}
    Path(REGISTRYCTL).symlink_to(PROGRAM)
    DOCKER.start()
    run("docker", "import", sys.argv[3], "localhost/base:1")
    build_releases()
    for name in sys.argv[4:] or tests:
        try:
            tests[name]()
        except BaseException:
            for log in sorted(WORK.glob("*.log")):
                print(f"--- {log.stem}\n{log.read_text()[-2000:]}")
            raise
        print(f"containers: {name} passed", flush=True)
    DOCKER.stop()


if __name__ == "__main__":
    main()
