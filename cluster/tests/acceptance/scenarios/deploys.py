"""Each way to replace a service that `npm start` runs, without a failed request."""

from applications import express_release, install_express
from visitors import Visitor, visits
from world import World


def replace_copies(world: World) -> None:
    first, site = world.hosts[0], Visitor(world, "api")
    install_express(world, world.hosts, "api", "--copies 2")
    site.await_version("v1")
    for version in ("v2", "v3", "v4"):
        express_release(world.hosts, "api", version)
    for host in world.hosts:
        (host.root / "srv/api/v1/public/old.js").write_text("old")

    def change(arguments: str) -> None:
        with visits(site.request):
            print(first.run(f"registryctl {arguments}"))

    installed = site.sample("copy")
    change("restart api")
    restarted = site.sample("copy")
    assert len(installed) == len(restarted - installed) == 6

    change("deploy api v2 --hold 2s --standby 10m")
    assert (site.sample("version"), site.request("/old.js")) == ({"v2"}, "old")
    change("rollback api")
    assert site.sample("copy") == restarted

    change("deploy api v3 --hold 2s --detach")
    change("deploy api v4 --hold 2s --queue --stop-first")
    assert site.sample("version") == {"v4"}
    assert [len(host.processes("api", "node")) for host in world.hosts] == [2, 2, 2]
    world.remove("api", world.hosts)
