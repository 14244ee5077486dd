"""Files of variables as editors write them, and where their values may appear."""

import json

from applications import express_command, install_express
from visitors import Visitor, visits
from world import World

FILE = """\ufeffexport FIRST=1
# A comment
SINGLE='two "words" $HOME'
DOUBLE="it's # here"
BARE=a#b$c%i # A comment
LINES="one
two"
"""
VALUES = {"FIRST": "1", "SINGLE": 'two "words" $HOME', "DOUBLE": "it's # here", "BARE": "a#b$c%i", "LINES": "one\ntwo"}


def syntax(world: World) -> None:
    host, site = world.hosts[1], Visitor(world, "settings")
    file, copy = host.root / "root/settings.env", "/etc/flux/variables/settings.env"
    file.write_text(FILE, encoding="utf-8", newline="\r\n")
    install_express(world, [host], "settings", "--env-file settings.env")
    site.await_version("v1")
    variables = json.loads(site.request("/variables"))
    assert {name: variables.get(name) for name in VALUES} == VALUES, variables

    running = site.sample("copy")
    with visits(site.request):
        file.write_text(FILE + 'TOKEN="swordfish\n', encoding="utf-8")
        output = host.run(express_command("settings", "--env-file settings.env"), codes=(2,))
        assert "settings.env: line 8 " in output and "swordfish" not in output, output
        line = host.run(f"echo 'TOKEN swordfish' >>{copy}; wc -l <{copy}")
        output = host.run("registryctl restart settings", codes=(7,))
        assert f"{copy}: line {line} " in output and "swordfish" not in output + host.journal("settings"), output
        assert site.sample("copy") == running

        host.run(f"sed -i 's/^TOKEN /TOKEN=/' {copy}; registryctl restart settings")
        assert json.loads(site.request("/variables"))["TOKEN"] == "swordfish"
    world.remove("settings", [host])


def secrets_stay_private(world: World) -> None:
    for host in world.hosts:
        assert world.password in host.run("registryctl exec web -- printenv DATABASE_URL")
        assert world.password not in host.run("journalctl -o cat; systemctl show flux-run@web; ps axww")
        host.run(f"grep -r {world.password} /var/lib/flux-registry/", codes=(1,))
        assert "Permission denied" in host.run("registryctl exec jobs -- cat /etc/flux/variables/web.env", codes=(1,))
