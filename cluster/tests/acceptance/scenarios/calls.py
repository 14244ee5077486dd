"""Django calls an internal Express service, and Express calls Redis, each as a program and as a container."""

import contextlib
import itertools
import json
from collections.abc import Iterator
from functools import partial

from applications import django_image, express_release, install_express
from engine import Engine
from images import Images
from machines import eventually, run
from scenarios.tutorial import commands
from scenarios.verdicts import BROKEN
from visitors import Visitor, visits
from world import IMAGES, Machine, World, domain, in_parallel

PAY = "registryctl install pay --internal --version v1 --directory '/srv/pay/{version}' --health-check tcp -- npm start"
KIOSK = f"""registryctl install kiosk --route {domain("kiosk")} --uses pay --image localhost/shop --health-check tcp \\
    --env SECRET_KEY=kiosk-secret --env ALLOWED_HOSTS={domain("kiosk")}"""
HOSTS = ("pay", "pay.internal", "PAY.internal.:7090", "localhost", "127.0.0.1:7090", "[::1]", "internal:pay", domain("web"))
TARGETS = ("/charge", "/pay/charge", "//pay/charge", "/x/../pay/charge", "/%70ay/charge", "http://pay/charge", "http://localhost/pay/charge")


def checkout(site: Visitor, method: str = "GET") -> str:
    """Returns the version of `pay`. The visit is a POST, so that no balancer hides a failed call by repeating the visit."""
    return json.loads(site.request(f"/checkout?method={method}", ""))["charged"]


@contextlib.contextmanager
def calls(sites: list[Visitor], *methods: str) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for site, method in itertools.product(sites, methods):
            stack.enter_context(visits(partial(checkout, site, method), 0.3))
        yield


def check_private(world: World, host: Machine, bridge: str) -> None:
    outside, name = world.storage, domain("web")
    curl = f"curl -ks --http1.1 --max-time 30 -w '<%{{http_code}}>' --connect-to ::{host.address}:"
    cases = itertools.product(("http", "https"), HOSTS, TARGETS)
    output = outside.run("\n".join(f"{curl} -H 'Host: {one}' --request-target {target} {scheme}://{name}" for scheme, one, target in cases))
    assert "<404>" in output and "<200>" not in output and "charged" not in output, output
    outside.run(f"curl -s http://{host.address}:7090/pay/charge", codes=(7,))
    # A neighbour can reach the bridge's address, but is not in its subnet.
    run("ip", "-n", outside.namespace, "route", "replace", bridge, "via", host.address)
    outside.run(f"curl -s --max-time 30 http://{bridge}:7090/pay/charge", codes=(52, 55, 56))


def deploy_with_leader_kill(world: World) -> None:
    first = world.hosts[0]
    [leader] = [one["name"] for one in first.query("cluster status")["members"] if one["role"] == "leader"]
    [victim] = [host for host in world.hosts if host.name == leader]

    def kill() -> None:
        eventually("v2 registers", lambda: any(one["version"] == "v2" for one in first.query("instances pay")["instances"]), 300)
        victim.run("systemctl kill -s KILL flux-registry")

    in_parallel(lambda action: action(), [kill, lambda: print(first.run("registryctl deploy pay v2 --hold 3s"))])


def django_calls_express(world: World) -> None:
    (first, second, _), sites = world.hosts, [Visitor(world, "web"), Visitor(world, "kiosk")]
    for version, code in (("v1", ""), ("v2", ""), ("v3", BROKEN["errors"])):
        express_release(world.hosts, "pay", version, code)
    web = commands("Install the site")[0][1].replace("--route", "--uses pay --route")
    assert world.computer.run(web).count("pay is not internal") >= len(world.hosts)
    in_parallel(lambda host: host.run(PAY), world.hosts)
    with Engine(world.site, second) as engine:
        engine.start()
        django_image(second)
        world.add_name("kiosk")
        print(second.run(KIOSK))
        bridge = second.run("docker inspect -f '{{.NetworkSettings.Networks.bridge.Gateway}}' $(docker ps -q)")
        check_private(world, second, bridge)

        with calls(sites, "GET", "POST"):
            deploy_with_leader_kill(world)
        # Without the check, calls meet the broken release.
        with calls(sites, "GET"):
            print(first.run("registryctl deploy pay v3 --check none", codes=(7,)))

        second.run("systemctl restart flux-balancer")
        assert {second.unit(f"flux-internal@{ip}:7090.socket", "ActiveState") for ip in ("127.0.0.1", bridge)} == {"active"}
        assert {checkout(site) for site in sites * 3} == {"v2"}
        world.remove("kiosk", [second])
    assert "previous token" not in first.run(PAY.replace("--internal", "--internal --grant read:web"))
    in_parallel(lambda host: host.run("registryctl uninstall pay"), world.hosts)
    first.run("registryctl service set pay --internal=false --wait")


def express_calls_redis(world: World) -> None:
    first, second, third = world.hosts
    command = "sh -c 'exec redis-server --bind $FLUX_LISTEN_IP --port $PORT --protected-mode no'"
    print(third.run(f"registryctl install redis --internal --tcp-port 6379 -- {command}"))
    install_express(world, [first], "counter", "--uses redis")
    Images(first).push("boxed", "v1")
    with Engine(world.site, second) as engine:
        engine.start()
        world.add_name("boxed")
        second.run(f"registryctl install boxed --route {domain('boxed')} --uses redis --image {IMAGES}/api:boxed --health-check tcp")
        sites = [Visitor(world, "counter"), Visitor(world, "boxed")]
        assert [site.request("/count") for site in sites * 2] == ["1", "2", "3", "4"]
        assert not any("REDIS_URL" in site.request("/variables") for site in sites)

        for host in world.hosts:
            world.storage.run(f"redis-cli -h {host.address} ping", codes=(1,))
            assert world.storage.run(f"curl -s -o /dev/null -w %{{http_code}} -H 'Host: redis' http://{host.address}/") in ("404", "308")
        bridge = second.run("docker inspect -f '{{.NetworkSettings.Networks.bridge.Gateway}}' $(docker ps -q)")
        run("ip", "-n", world.storage.namespace, "route", "replace", bridge, "via", second.address)
        assert "PONG" not in world.storage.run(f"redis-cli -h {bridge} ping", codes=(1,))
        world.remove("boxed", [second])
    world.remove("counter", [first])
    third.run("registryctl uninstall redis")
    first.run("registryctl service set redis --internal=false --wait")
