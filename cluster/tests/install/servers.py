"""Runs the recipes of docs/guides/frameworks.md for Python and static files, and the redirect of docs/guides/route.md, behind HTTPS.

Usage: servers.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import re
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path

from guide import GUIDE, Host, download, recipe, under_load
from machines import Site, eventually
from upkeep import block

HERE = Path(__file__).resolve().parent
NAMES = ("django.test", "flask.test", "fastapi.test", "shop.example.com", "www.shop.example.com")

# Requests a page while four visitors have stopped reading their downloads. Those must then finish too.
SLOW_DOWNLOADS = """
import sys, urllib.request
downloads = [urllib.request.urlopen(sys.argv[1] + "/file", timeout=20) for _ in range(4)]
urllib.request.urlopen(sys.argv[1] + "/items/", timeout=20)
assert all(len(download.read()) == 40_000_000 for download in downloads)
"""


def redirect(host: Host, url: str) -> str:
    return host.run(f"curl -sS -m 20 -o /dev/null -w '%{{redirect_url}}' '{url}'")


def python_servers(host: Host) -> None:
    (host.root / "root/downloads.py").write_text(SLOW_DOWNLOADS)
    for framework in ("Django", "Flask", "FastAPI"):
        service = framework.lower()
        url = f"https://{service}.test"
        host.run(f"registryctl install {service} --route {service}.test --directory /srv/python {recipe(framework)}")
        assert redirect(host, f"{url}/items") == f"{url}/items/"
        assert host.run(f"curl -fsS -m 20 {url}/items/") == "https"
        host.run(f"python3 downloads.py http://{service}.test")

        def reload(service: str = service) -> None:
            host.run(f"systemctl reload flux-run@{service}")

        under_load(host, f"{url}/items/", reload)
        host.run(f"registryctl uninstall {service}")


def huey(host: Host) -> None:
    host.run(f"registryctl install jobs --directory /srv/python {recipe('Huey')}")
    host.run("registryctl exec jobs -- .venv/bin/python -c 'import tasks; tasks.job()'")
    eventually("the job starts", lambda: "job started" in host.output("journalctl -u flux-run@jobs"))
    host.run("registryctl uninstall jobs")
    eventually("the job has finished", lambda: "job finished" in host.output("journalctl -u flux-run@jobs"))


def static_files(host: Host) -> None:
    [mask] = re.findall(r"`(systemctl .*?)`", GUIDE.with_name("frameworks.md").read_text())
    host.run(f"{mask}; dpkg -i /mnt/*.deb; mkdir /srv/www; echo front >/srv/www/index.html")
    host.run(f"registryctl install web --route shop.example.com --directory /srv/www {recipe('Static files')}")
    # A server with a short backlog fails such bursts.
    burst = "curl -s -m 30 --parallel --parallel-immediate --parallel-max 200 'http://shop.example.com/?[1-200]' 2>/dev/null"
    bodies = Counter(host.run(f"for _ in $(seq 18); do {burst}; done").splitlines())
    assert bodies == {"front": 18 * 200}, bodies


def redirect_from_www(host: Host) -> None:
    [routes] = re.findall(r"## Redirect from www.*?```yaml\n(.*?)```", GUIDE.with_name("route.md").read_text(), re.DOTALL)
    (host.root / "root/routes.yaml").write_text(routes)
    host.run(block("route.md", "--routes-file"))
    assert redirect(host, "https://www.shop.example.com/cart?item=1") == "https://shop.example.com/cart?item=1"
    assert host.run("curl -fsSL -m 20 https://www.shop.example.com/") == "front"


def main(base: str, work: str, packages: str) -> None:
    (Path(work) / "ssh").mkdir(parents=True)
    with Site(base, work) as site:
        host = Host(site, 1, packages, f"--bind-ro={download(site, 'caddy')}:/mnt")
        release = host.root / "srv/python"
        shutil.copytree(HERE / "programs", release)
        host.run("python3 -m venv --without-pip /srv/python/.venv")
        # The machine reaches no package repository, so this system's pip fills the environment.
        python = subprocess.check_output([GUIDE.parents[2] / ".ci/python-env", "pip", "/dev/null"], text=True).strip()
        target = ["--python-version", "3.11", "--only-binary", ":all:", "--target", release / ".venv/lib/python3.11/site-packages"]
        subprocess.run([python, "-m", "pip", "install", "--quiet", *target, "-r", release / "requirements.txt"], check=True)
        (host.root / "etc/hosts").write_text(f"127.0.0.1 localhost {host.name} {' '.join(NAMES)}\n")
        host.run("apt-get install -y ./flux_*.deb; registryctl init --address 10.0.0.1")
        host.serve_https(*NAMES)
        for step in (python_servers, huey, static_files, redirect_from_www):
            step(host)
            print(f"servers: {step.__name__} passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
