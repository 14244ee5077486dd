"""Deploys of good and bad releases to quiet sites, with the default holds."""

import contextlib

from applications import express_release, install_express
from scenarios.tutorial import customers
from visitors import Visitor, visits
from world import World, in_parallel

# These pass the health check, which only connects.
BROKEN = {
    "errors": "app.use((request, response) => response.sendStatus(500));",
    "missing": "app.use((request, response) => response.sendStatus(404));",
    "loops": "app.use((request, response) => response.redirect(request.url));",
    "hangs": "app.use(() => {});",
}
GOOD = {
    "cold": "let cold = 3; app.use((request, response, next) => setTimeout(next, cold-- > 0 ? 7000 : 0));",
    "good": "",
}


def quiet_sites(world: World) -> None:
    """Each release has a service of its own, so that the holds pass side by side."""
    releases = BROKEN | GOOD
    hosts = dict(zip(releases, world.hosts * 2, strict=True))

    def judge(service: str) -> None:
        host, site, is_good = hosts[service], Visitor(world, service), service in GOOD
        install_express(world, [host], service)
        site.await_version("v1")
        # Without the check, visitors can meet the broken release, and the deploy may wait for a person.
        for version, visit, flags, refusals in (("v2", None, "", (7,)), ("v3", site.request, "", (7,)), ("v4", site.page, "--check none", (7, 8))):
            express_release([host], service, version, releases[service])
            with visits(site.request if is_good else visit, 10) if visit else contextlib.nullcontext():
                output = host.run(f"registryctl deploy {service} {version} {flags}", codes=(0,) if is_good else refusals)
            print(output)
            if not is_good:
                assert flags or f"the check of {site.domain}/" in output
                host.run(f"registryctl rollback {service}")
            assert site.sample("version") == {version if is_good else "v1"}
        world.remove(service, [host])

    in_parallel(judge, releases)


def crashes_show_their_traceback(world: World) -> None:
    # Only gunicorn loads wsgi.py, and `migrate` fails before any copy starts.
    cases = (("web", "v3", "shop/wsgi.py"), ("web", "v4", "orders/migrations/0001_initial.py"), ("jobs", "v5", "orders/tasks.py"))
    crash = 'import os; raise RuntimeError("cannot use " + os.environ["DATABASE_URL"])'
    with customers(world):
        for service, version, file in cases:
            for host in world.hosts:
                host.run(f"cd /srv/web; rsync -a --exclude .venv v1/ {version}; ln -s ../v1/.venv {version}; echo '{crash}' >>{version}/{file}")
            output = world.hosts[0].run(f"registryctl deploy {service} {version}", codes=(7,))
            print(output)
            assert f'{version}/{file}", line' in output and "RuntimeError: cannot use" in output
            assert world.password not in output + world.hosts[0].run(f"registryctl logs {service}")
