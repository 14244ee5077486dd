"""Runs every command of docs/guides/django.md."""

import contextlib
import json
import re
import secrets
import shutil
from collections.abc import Iterator
from operator import methodcaller
from pathlib import Path

from applications import append, django_project
from hosts import AUTHORITY
from machines import eventually
from visitors import Visitor, visits
from world import GUIDE, World, in_parallel


def commands(heading: str, page: Path = GUIDE) -> list[tuple[str, str]]:
    """Returns the blocks of one section, as (place, script)."""
    [section] = re.findall(rf"^## {heading}\n(.*?)(?=^## |\Z)", page.read_text(), re.DOTALL | re.MULTILINE)
    blocks = re.findall(r"```sh\n# On (.+?)(?:, as root)?\n(.*?)```", section, re.DOTALL)
    assert len(blocks) == section.count("```sh") > 0
    return blocks


def follow(world: World, heading: str, page: Path = GUIDE) -> str:
    """Runs the commands of one section where it says, and returns their output."""
    (first, _, third), output = world.hosts, ""
    places = {
        "every host": world.hosts,
        "the first host": [first],
        "any host": [third],
        "your computer": [world.computer],
    }
    for place, block in commands(heading, page):
        script = block.replace("PASSWORD", world.password)
        script = script.replace("--acme-email", f"--acme-directory https://{AUTHORITY}:14000/dir --acme-ca-file /root/ca.pem --acme-email")
        for hosts in [places[place]] if place == "every host" else [[host] for host in places[place]]:
            output += "\n" + "\n".join(in_parallel(methodcaller("run", script), hosts))
    print(output)
    return output


def order(site: Visitor) -> int:
    """Uploads a file as a browser's form does. Django refuses the origin unless it knows that the request used HTTPS."""
    token = secrets.token_hex(16)
    headers = {"Cookie": f"csrftoken={token}", "X-CSRFToken": token, "Origin": f"https://{site.domain}"}
    form = f'--part\r\nContent-Disposition: form-data; name="attachment"; filename="{token}.txt"\r\n\r\ntea\r\n--part--\r\n'
    return json.loads(site.request("/orders", form, headers | {"Content-Type": "multipart/form-data; boundary=part"}))["id"]


@contextlib.contextmanager
def customers(world: World) -> Iterator[None]:
    """No page, upload or job may fail during the block."""
    site = Visitor(world, "web")
    with visits(site.request), visits(lambda: order(site), 1):
        yield
    eventually("every order has a receipt", lambda: world.sql("select count(*) from orders_order where receipt = ''") == "0")


def check_version(world: World, version: str, migrate_runs: int) -> None:
    site = Visitor(world, "web")
    assert site.sample("version") == {version}
    assert site.sample("host") == {host.name for host in world.hosts}
    query = f"select receipt from orders_order where id = {order(site)}"
    assert eventually("a worker takes the job", lambda: world.sql(query)) == f"tea by {version}"
    assert sum(host.journal("web").count("Running migrations:") for host in world.hosts) == migrate_runs


def create_cluster(world: World) -> None:
    shutil.copy(world.internet.files / "ca.pem", world.hosts[0].root / "root")
    world.computer.run("apt-get install -y ./flux_*.deb")
    follow(world, "Create the cluster")


def build_release(world: World) -> None:
    django_project(world.computer)
    follow(world, "Build a release")


def install_site(world: World) -> None:
    for service, (_, script) in zip(("web", "jobs"), commands("Install the site"), strict=True):
        assert re.fullmatch(rf"registryctl install {service} [^\n;&|>]+\n", script.replace("\\\n", "")), f"not one command: {script}"
    follow(world, "Install the site")
    site = Visitor(world, "web")
    site.await_version("v1")
    site.request("/static/admin/css/base.css")
    check_version(world, "v1", migrate_runs=1)


def inspect(world: World) -> None:
    output = follow(world, "Inspect it")
    assert "3/3 workers" in output and "orders\n [X] 0001_initial" in output
    for host in world.hosts:
        assert re.search(rf"{host.address} .* v1 +\| .*Starting gunicorn", output)
    assert {one["service"] for one in world.hosts[0].query("instances")["instances"]} == {"web"}


def change_secret(world: World) -> None:
    site = Visitor(world, "web")
    [old] = site.sample("signature")
    with customers(world):
        follow(world, "Change a secret")
        follow(world, "Install the site")
    [new] = site.sample("signature")
    assert new not in (old, None)
    check_version(world, "v1", migrate_runs=1)


def migrate_and_roll_back(world: World) -> None:
    append(world.computer.root / "root/shop/orders/models.py", "    note = models.TextField(null=True)\n")
    world.computer.run("cd shop; SECRET_KEY=unused ../build/.venv/bin/python -B manage.py makemigrations")
    with customers(world):
        follow(world, "Deploy a migration")
        # The command still says `--version v1`.
        assert follow(world, "Install the site").count("unchanged") == 6
    assert "note" in Visitor(world, "web").page()["latest"]
    check_version(world, "v2", migrate_runs=2)

    with customers(world):
        follow(world, "Roll back")
    check_version(world, "v1", migrate_runs=2)
