"""Copies of an Express service stop responding to their health checks, and the operator does nothing."""

import contextlib
import time
from collections.abc import Iterator

from applications import install_express
from machines import eventually
from visitors import RequestError, Visitor, visits
from world import World, in_parallel, within

FAULT_S = 180


@contextlib.contextmanager
def service(world: World, name: str, flags: str = "--health-path /health") -> Iterator[Visitor]:
    """Runs one copy on each of two hosts, under traffic that may fail."""
    install_express(world, world.hosts[:2], name, flags)
    site = Visitor(world, name)
    site.await_version("v1")
    with visits(site.page, 1):
        yield site
    world.remove(name, world.hosts[:2])


def copies(world: World, name: str) -> list[set[str]]:
    return [host.processes(name, "node") for host in world.hosts[:2]]


def check_spared(world: World, name: str) -> None:
    """No copy may stop during the fault, and a host may run one extra copy."""
    before, end = copies(world, name), time.monotonic() + FAULT_S
    while time.monotonic() < end:
        for old, now in zip(before, copies(world, name), strict=True):
            assert old <= now and len(now) <= len(old) + 1, (old, now)
        time.sleep(1)


def all_copies(world: World) -> None:
    first = world.hosts[0]
    with service(world, "frozen") as site:
        hung, since = copies(world, "frozen"), time.monotonic()
        instances = first.query("instances frozen")["instances"]
        for instance in instances:
            first.run(f"curl -s -m 0.5 {instance['url']}/block", codes=(28,))
        serves = f"curl -fks -m 1 https://{site.domain}/"
        assert not first.output(serves)
        within(60, "the site serves again", lambda: first.output(serves), since)
        histories = "; ".join(f"registryctl history {instance['id']}" for instance in instances)
        eventually("the history has both replacements", lambda: first.run(histories).count("because it hung") == 2, 120)
        assert all(map(set.issubset, hung, copies(world, "frozen"))), "a copy that may only be busy was stopped"
        eventually("the hung copies end", lambda: not any(map(set.intersection, hung, copies(world, "frozen"))), 630)
        assert site.sample("version") == {"v1"}
        print(listed := first.run("registryctl services"))
        assert "HUNG" in listed


def long_request(world: World) -> None:
    with service(world, "report") as site:
        world.hosts[0].run(f"registryctl service set report --add --route {site.domain} --route-timeout 2m --wait")
        for body in ("", None):
            site.request("/block?ms=90000", body)
            eventually("each host has one copy", lambda: all(len(own) == 1 for own in copies(world, "report")))


def database(world: World) -> None:
    storage = world.storage
    storage.run(f"systemd-run --unit counter redis-server --bind {storage.address} --port 6380 --protected-mode no --save ''")
    with service(world, "ledger", f"--health-path /count --env REDIS_HOST={storage.address} --env REDIS_PORT=6380") as site:
        before = copies(world, "ledger")
        storage.run("systemctl kill -s STOP counter")
        check_spared(world, "ledger")
        storage.run("systemctl kill -s CONT counter")
        within(30, "the site recovers with its database", lambda: site.sample("version") == {"v1"})
        eventually("only the first copies run", lambda: copies(world, "ledger") == before)
    storage.run("systemctl stop counter")


def overload(world: World) -> None:
    """Each copy has a queue of 40 s, which is longer than the response timeout and than a hang."""
    with service(world, "crowded") as site:
        end = time.monotonic() + FAULT_S

        def insist() -> None:
            while time.monotonic() < end:
                with contextlib.suppress(RequestError):
                    site.request("/block?ms=2000")
                time.sleep(1)

        in_parallel(lambda action: action(), [lambda: check_spared(world, "crowded"), *[insist] * 40])
