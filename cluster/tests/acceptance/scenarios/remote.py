"""`--on` and `--upload` through OpenSSH, from the machine that is not a host."""

import re
import time

from remote_hosts import wrong_host_key
from scenarios.backups import new_host
from scenarios.tutorial import commands, customers
from visitors import Visitor
from world import World, within

ODD = """it's "$HOME" `id` \\ * ; é"""


def install_commands() -> list[str]:
    return [script for _, script in commands("Install the site")]


def failures_change_nothing(world: World) -> None:
    computer, (first, second, third) = world.computer, world.hosts
    releases = "ls -A /srv/web"
    before = [host.run(releases) for host in world.hosts]
    deploy = "registryctl deploy web v9 --upload big"
    computer.run("mkdir big; head -c 200M /dev/urandom >big/data")
    with customers(world):
        third.run("systemctl stop ssh")
        computer.end_ssh_connections()
        assert "cannot reach host-3" in computer.run(deploy, (4,))
        third.run("systemctl start ssh")

        with wrong_host_key(computer, second):
            assert "Host key verification failed" in computer.run(deploy, (4,))

        computer.run(f"{deploy} & until ssh {first.address} test -e /srv/web/.flux-upload/data; do sleep 0.1; done; kill $!; wait $!", (130,))
        within(30, "the host removes the partial release", lambda: first.run(releases) == before[0])

        second.run("mkdir /srv/small; mount -t tmpfs -o size=4m none /srv/small")
        computer.run("mkdir tiny; touch tiny/file")
        (computer.root / "root/odd").write_text(ODD)
        worker = "registryctl install small --on host-2 --port none --version v1 --directory '/srv/small/{version}' --upload tiny"
        computer.run(f"""{worker} -- sh -c 'printf %s "$0" >~/odd; exec sleep infinity' "$(cat odd)" """)
        assert second.run("cat /var/lib/flux-run/small/odd") == ODD
        assert "No space left" in computer.run("registryctl deploy small v2 --upload big", (1,))
        assert second.run("ls -A /srv/small") == "v1"
        computer.run("registryctl uninstall small --on all; rm -r big")
    assert [host.run(releases) for host in world.hosts] == before


def other_secret_is_named(world: World) -> None:
    computer, odd = world.computer, world.hosts[2]
    web = install_commands()[0].replace("--on all", f"--on {odd.name} --env SECRET_KEY=another-secret")
    with customers(world):
        # An earlier step may have given the site other flags.
        computer.run(install_commands()[0])
        assert "it has other" not in computer.run("registryctl doctor", (0, 1))
        computer.run(web)
        finding = rf"web: it has other variables on {odd.address} than on"
        within(30, "doctor names the host", lambda: re.search(finding, computer.run("registryctl doctor", (0, 1))), time.monotonic())
        assert "another-secret" not in computer.run("registryctl doctor; registryctl services; registryctl services -o json", (0, 1))
        assert computer.run(install_commands()[0]).count("unchanged") == 2
        assert "it has other" not in computer.run("registryctl doctor", (0, 1))


def fourth_host(world: World) -> None:
    """The new host admits only a user with sudo, under its name."""
    computer, host = world.computer, new_host(world, 4)
    invitation = world.hosts[0].query("invite --roles services")["invitation"]
    host.run(f"""
        registryctl join {invitation}
        useradd -m -p '*' ops; mv .ssh ~ops; chown -R ops ~ops; echo 'ops ALL=NOPASSWD: /usr/bin/registryctl' >/etc/sudoers.d/ops
    """)
    computer.run(f"printf 'Host {host.name}\\n HostName {host.address}\\n User ops\\n' >>.ssh/config")
    with customers(world):
        for script in install_commands():
            output = computer.run(script)
            print(output)
            assert output.count("unchanged") == len(world.hosts)
    # Other visitors would take the new copy's turns.
    assert host.name in Visitor(world, "web").sample("host")
    with customers(world):
        assert "has other" not in (report := computer.run("registryctl doctor", (0, 1))) and "compared" not in report, report
        computer.run(f"registryctl uninstall web --on {host.name}; registryctl uninstall jobs --on {host.name}")
    computer.run(f"registryctl hosts remove {host.name}")
    host.shut_down()
