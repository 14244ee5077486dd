"""Makes releases from the projects that `system.sh` has generated and the files in `programs`."""

import json
import re
import shutil
from pathlib import Path

from world import GUIDE, Machine, World, domain, in_parallel

PROGRAMS = Path(__file__).with_name("programs")


def append(file: Path, text: str) -> None:
    file.write_text(file.read_text() + text)


def django_project(host: Machine) -> None:
    """Creates /root/shop, with the guide's settings."""
    project = host.root / "root/shop"
    for source in (host.root / "opt/shop", PROGRAMS / "shop"):
        shutil.copytree(source, project, dirs_exist_ok=True)
    [settings] = re.findall(r"```python\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    append(project / "shop/settings.py", f'INSTALLED_APPS.append("orders")\n{settings}')


def django_image(host: Machine) -> None:
    """Creates the image localhost/shop from the host's Python and its release v1."""
    host.run(r"""
        libraries=$(ldd /usr/bin/python3 /usr/lib/python3.*/lib-dynload/*.so | grep -oP '\s\K/\S+' | sort -u)
        tar -chf shop.tar /usr/bin/python3 /usr/lib/python3.* $libraries /usr/share/zoneinfo/UTC /etc/passwd /etc/group
        tar -rf shop.tar --exclude '*.po' --exclude 'psycopg*' /srv/web/v1
        tar -rf shop.tar --no-recursion /tmp
        docker import --change 'WORKDIR /srv/web/v1' --change 'CMD [".venv/bin/python", "-m", "gunicorn", "shop.wsgi"]' \
            shop.tar localhost/shop
        rm shop.tar
    """)


def express_release(hosts: list[Machine], service: str, version: str, code: str = "") -> None:
    """Creates /srv/SERVICE/VERSION. `code` precedes the application's middleware."""
    for host in hosts:
        release = host.root / "srv" / service / version
        shutil.copytree(host.root / "opt/api", release, ignore=shutil.ignore_patterns("node_modules", "index.html"), dirs_exist_ok=True)
        shutil.copy(PROGRAMS / "routes.js", release / "routes/index.js")
        (release / ".npmrc").write_text("update-notifier=false\n")
        app, manifest = release / "app.js", release / "package.json"
        app.write_text(app.read_text().replace("app.use(", f"{code}\napp.use(", 1))
        manifest.write_text(json.dumps(json.loads(manifest.read_text()) | {"version": version}))
        # This comes last, so that a supervisor that waits for the release cannot start a part of it.
        (release / "node_modules").unlink(missing_ok=True)
        (release / "node_modules").symlink_to("/opt/api/node_modules")


def express_command(service: str, flags: str = "") -> str:
    release = f"--version v1 --directory '/srv/{service}/{{version}}'"
    check = "" if "--health-path" in flags else "--health-check tcp"
    return f"registryctl install {service} --route {domain(service)} {release} {check} {flags} -- npm start"


def install_express(world: World, hosts: list[Machine], service: str, flags: str = "") -> None:
    world.add_name(service)
    express_release(hosts, service, "v1")
    in_parallel(lambda host: host.run(express_command(service, flags)), hosts)
