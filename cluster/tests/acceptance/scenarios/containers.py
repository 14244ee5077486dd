"""The Express service as a container, pulled from an image registry."""

import json
import time

from engine import Engine
from images import Images
from machines import eventually
from scenarios.recovery import recovers
from visitors import Visitor, visits
from world import IMAGES, Machine, World, domain

INSTALL = f"""registryctl install boxed --route {domain("boxed")} --version v1 --image '{IMAGES}/api:{{version}}' \\
    --container-port 3000 --health-path /users --env GREETING='two\nlines' --memory 200MiB"""


def check_deploys(site: Visitor, host: Machine, images: Images) -> None:
    def deploy(tag: str, code: int, serving: str) -> str:
        output = host.run(f"registryctl deploy boxed {tag} --hold 2s", codes=(code,))
        print(output)
        assert site.sample("version") == {serving}
        return output

    images.push("v2", "v2")
    deploy("v2", 0, "v2")
    images.push("v2", "v2-rebuilt")
    deploy("v2", 0, "v2-rebuilt")
    assert "api:v3" in deploy("v3", 7, "v2-rebuilt")
    images.push("v3", "v3", 'throw new Error("no licence key");')
    assert "Error: no licence key" in deploy("v3", 7, "v2-rebuilt")


def check_recovery(site: Visitor, host: Machine, engine: Engine) -> None:
    def restart_docker() -> None:
        engine.stop()
        eventually("doctor names the host", lambda: f"boxed: no ready copy on {host.address}" in host.output("registryctl doctor"))
        engine.start(live_restore=True)

    supervisor, since = host.supervisor("boxed"), time.time()
    recovers(host, site, "exit code 0", lambda: site.request("/exit", ""))
    recovers(host, site, "docker kill", lambda: host.run("docker kill $(docker ps -q)"))
    recovers(host, site, "running out of memory", lambda: site.request("/leak", ""))
    assert "container oom" in host.run(f"docker events --since {since} --until {time.time()}")
    recovers(host, site, "a restart of Docker", restart_docker)

    # The machine cannot see the container's processes, so its supervisor must replace the container that survives.
    # cluster/tests/external/containers checks that a supervisor that sees them keeps it.
    recovers(host, site, "a restart of Docker with live-restore", restart_docker)
    eventually("output arrives again", lambda: site.page() and site.request("/?again") and "/?again" in host.run("registryctl logs boxed"))
    assert (len(host.run("docker ps -q").split()), host.supervisor("boxed")) == (1, supervisor)


def run_image(world: World) -> None:
    host, images, site = world.hosts[2], Images(world.storage), Visitor(world, "boxed")
    with Engine(world.site, host) as engine:
        engine.start()
        images.push("v1", "v1")
        world.add_name("boxed")
        print(host.run(INSTALL))
        site.await_version("v1")
        assert json.loads(site.request("/variables"))["GREETING"] == "two\nlines"
        assert host.run("registryctl exec boxed -- node -p 'process.cwd() + process.env.GREETING'") == "/apptwo\nlines"
        with visits(site.request):
            check_deploys(site, host, images)
        check_recovery(site, host, engine)
        world.remove("boxed", [host])
        assert host.run("docker ps -aq") == ""
