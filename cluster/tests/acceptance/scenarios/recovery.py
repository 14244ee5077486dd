"""Programs come back without a command, and the operator learns of a host where one does not."""

import re
import shutil
import time
from collections.abc import Callable

from applications import express_release, install_express
from machines import eventually
from playwright.sync_api import sync_playwright
from visitors import Visitor, visits
from world import Machine, World, within

# A copy must be started within RESTART_S of the end of a fault. The program has START_S more to serve.
RESTART_S = 15
START_S = 10
REPORT_S = 30


def comes_back(host: Machine, service: str, what: str, is_back: Callable[[], object]) -> None:
    """Checks both limits, for a fault that has just ended."""
    since = time.monotonic()
    within(RESTART_S + START_S, f"{service} is back after {what}", is_back, since)
    delay = host.last_start(service) - since
    assert delay <= RESTART_S, f"{service} was started {delay:.1f} s after {what}"


def recovers(host: Machine, site: Visitor, what: str, fault: Callable[[], object]) -> None:
    """After `fault`, a new copy serves, and the site has as many as before."""
    before = site.sample("copy")
    assert None not in before
    fault()
    comes_back(host, site.service, what, lambda: site.page().get("copy") not in {None, *before})
    eventually("all copies serve", lambda: None not in (now := site.sample("copy")) and len(now) == len(before))


def node_ends(world: World) -> None:
    host, site = world.hosts[0], Visitor(world, "single")
    # With cgroup v1, a machine has no memory controller, so Node.js's own limit ends it. `containers` has a kill by the kernel.
    install_express(world, [host], "single", "--memory 1GiB --env NODE_OPTIONS=--max-old-space-size=64")
    site.await_version("v1")
    assert [host.unit("flux-run@single", key) for key in ("MemoryMax", "OOMPolicy")] == [str(2**30), "continue"]
    supervisor = host.supervisor("single")
    recovers(host, site, "exit code 0", lambda: site.request("/exit", ""))
    recovers(host, site, "a kill of node", lambda: host.signal("single", "node", "KILL"))
    recovers(host, site, "a kill of npm", lambda: host.signal("single", "npm", "KILL"))
    recovers(host, site, "a full heap", lambda: site.request("/leak", ""))
    assert "out of memory" in host.run("registryctl logs single --tail 1000")
    assert host.supervisor("single") == supervisor
    recovers(host, site, "a kill of the supervisor", lambda: host.run(f"kill -KILL {supervisor}"))
    assert len(host.processes("single", "node")) == 1
    world.remove("single", [host])


def gunicorn_and_celery_end(world: World) -> None:
    host, site = world.hosts[1], Visitor(world, "web")

    def end(signal: str) -> None:
        servers, workers = host.processes("web", "python"), host.processes("jobs", "python")
        recovers(host, site, f"SIG{signal} to gunicorn", lambda: host.signal("web", "python", signal))
        host.signal("jobs", "python", signal)
        comes_back(host, "jobs", f"SIG{signal} to Celery", lambda: len(host.processes("jobs", "python") - workers) == len(workers))
        assert not (servers | workers) & (host.processes("web", "python") | host.processes("jobs", "python"))

    end("TERM")
    end("KILL")


def release_arrives_late(world: World) -> None:
    first, _, late = world.hosts
    site = Visitor(world, "late")
    install_express(world, [first, late], "late")
    site.await_version("v1")
    with visits(site.request):
        late.run("systemctl stop flux-run@late")
        express_release([first], "late", "v2")
        output = first.run("registryctl deploy late v2 --hold 1s")
        assert late.address in output[output.index("promoted v2") :], output
        late.run("systemctl start flux-run@late")
        # By then, the pause between two starts has reached its limit.
        eventually("seven failed starts", lambda: late.journal("late").count("/srv/late/v2") >= 7)
        serving = site.sample("copy")
        express_release([late], "late", "v2")
        comes_back(late, "late", "the release arrived", lambda: site.page().get("copy") not in {None, *serving})
    assert site.sample("version") == {"v2"}
    world.remove("late", [first, late])


def missing_copy_is_named(world: World) -> None:
    first, _, broken = world.hosts
    first.run("test -e monitor.token || registryctl token create monitor --grant read --out monitor.token")
    token = first.run("cat monitor.token")
    scrape = f"curl -fsS --cacert /etc/flux/ca.pem -H 'Authorization: Bearer {token}' https://10.0.0.{{1,2,3}}:8081/metrics"
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        page = browser.new_page(ignore_https_errors=True)
        page.goto(f"https://{first.address}:8081/ui/#/services")
        page.get_by_label("Token").fill(token)
        page.keyboard.press("Enter")
        page.get_by_role("link", name="web", exact=True).first.wait_for()
        # Each pattern captures a service that lacks its copy on that host.
        reports = {
            "doctor": (lambda: first.output("registryctl doctor"), rf"(\w+): no ready copy on {broken.address}"),
            "services": (lambda: first.run("registryctl services"), rf"(?m)^(\w+) .*2/3.*{broken.address}"),
            "the metric": (lambda: first.run(scrape), rf'registry_placement_failing{{host="{broken.address}",service="(\w+)"}} 1'),
            "the page": (
                lambda: "\n".join(" ".join(row.split()) for row in page.get_by_role("row").all_inner_texts()),
                rf"(?m)^(\w+) .*{broken.address}",
            ),
        }

        def named(report: str) -> set[str]:
            read, pattern = reports[report]
            return set(re.findall(pattern, read())) & {"web", "jobs"}

        eventually("no problem is reported", lambda: not any(map(named, reports)))
        since = time.monotonic()
        broken.run("mv /srv/web /srv/moved")
        try:
            broken.signal("web", "python", "KILL")
            broken.signal("jobs", "python", "KILL")
            for report in reports:
                within(REPORT_S, f"{report} names the host", lambda report=report: named(report) == {"web", "jobs"}, since)
            print(first.run("registryctl services; registryctl doctor", codes=(1,)))
        finally:
            broken.run("mv /srv/moved /srv/web")
        eventually("the reports end", lambda: not any(map(named, reports)))


def no_problem_remains(world: World) -> None:
    print(world.hosts[0].run("registryctl doctor"))
