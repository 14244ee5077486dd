"""The daily backups, the key and the release files rebuild the site. `rebuild` replaces the hosts, so it runs last."""

import http.client
import json
import re
import shutil
import socket
import ssl

from engine import Engine
from images import Images
from machines import run
from scenarios.tutorial import customers
from visitors import Visitor, visits
from world import IMAGES, Machine, World, domain, in_parallel

KEY = "etc/flux/registry/backup.key"
RESTORE = "--restore backup --backup-key backup.key"
CONTAINER = f"""registryctl install crate --route {domain("crate")} --image {IMAGES}/api:kept --container-port 3000 \\
    --health-path /users --user packer --uses web --env GREETING=kept"""
# The balancer reads its page through a group. The log's directory will be missing on the next host.
HAND_EDITS = """
    install -d -m 750 -g www-data /srv/pages; echo 'our own page' >/srv/pages/404.html; usermod -aG www-data flux-balancer
    install -d -o flux-balancer /var/log/flux-balancer/old
    printf 'errorPages: /srv/pages\\naccessLog: /var/log/flux-balancer/old/access\\n' >>/etc/flux/balancer.yaml
    mkdir -m 700 /etc/shop; echo EXTRA=1 >/etc/shop/web.env
    printf '[Service]\\nEnvironmentFile=/etc/shop/%%i.env\\n' >/etc/systemd/system/flux-run@web.service.d/extra.conf
    systemctl daemon-reload; systemctl restart flux-balancer
"""
INSTANCES = 100_000
MEMORY_KIB_MAX = 100 * 1024


def new_host(world: World, number: int) -> Machine:
    host = Machine(world.site, number, world.packages, f"--bind={world.site.work}/uploads:/srv/uploads")
    host.run("apt-get install -y ./flux_*.deb")
    return host


def hand_over(old: Machine, new: Machine, first: Machine) -> None:
    shutil.copy(max((old.root / "var/backups/flux").iterdir()), new.root / "root/backup")
    shutil.copy(first.root / KEY, new.root / "root")


def destroy(world: World, host: Machine) -> None:
    world.site.set_link(host.address, "down")
    host.output("systemctl poweroff --force --force")


def certificate(world: World, host: Machine) -> bytes | None:
    with world.tls.wrap_socket(socket.create_connection((host.address, 443), 30), server_hostname=domain("web")) as connection:
        return connection.getpeercert(binary_form=True)


def full_disk(world: World) -> None:
    host = world.hosts[1]
    host.run("mkdir -p /var/backups/flux; mount -t tmpfs -o size=4m none /var/backups/flux")
    try:
        host.run("registryctl backup; cat /dev/zero >/var/backups/flux/filler || true")
        before = host.run("sha256sum /var/backups/flux/*")
        assert "No space left" in host.run("registryctl backup", (1,))
        assert host.run("sha256sum /var/backups/flux/*") == before
        assert f"the last backup of {host.name} failed" in world.hosts[0].run("registryctl doctor", (0, 1))
    finally:
        host.run("umount /var/backups/flux; registryctl backup")


def refusals(host: Machine) -> None:
    """Debian's tools open the backup. A newer format and a full disk change nothing."""
    state = "find /etc/flux /var/lib/flux* -type f -exec sha256sum {} + 2>/dev/null | sort"
    before = host.run(state)
    host.run("""
        mkdir unpacked small; age -d -i backup.key backup | tar -xC unpacked
        registryctl snapshot inspect unpacked/registry.snapshot
        sed -i 's/"format": 1/"format": 2/' unpacked/manifest.json
        tar -cC unpacked manifest.json files registry.snapshot | age -e -i backup.key -o newer
        mount -t tmpfs -o size=4k none small; cat /dev/zero >small/filler || true
    """)
    init = f"registryctl init --address {host.address}"
    assert "newer format" in host.run(f"{init} --restore newer --backup-key backup.key", (6,))
    assert "No space left" in host.run(f"TMPDIR=small {init} {RESTORE}", (1,))
    host.run("mkdir -p /var/lib/flux-registry; mount -t tmpfs -o size=1m none /var/lib/flux-registry")
    assert "is full" in host.run(f"{init} {RESTORE}", (6,))
    host.run("umount /var/lib/flux-registry; rmdir /var/lib/flux-registry")
    assert host.run(state) == before


def join_with_hand_edits(host: Machine, join: str) -> None:
    """A setting that does not suit the host can be corrected, and a late release does not stop the backups."""
    assert "/old/access" in host.run(f"mv /srv/web /srv/late; {join}", (1,))
    assert "do not run: " in host.run(f"sed -i /^accessLog/d /etc/flux/balancer.yaml; {join}", (1,))
    host.run(f"registryctl backup; mv -T /srv/late /srv/web; {join}")
    assert host.run("stat -c '%a %U' /etc/shop/web.env /srv/pages/404.html") == "600 root\n600 flux-balancer"


def join_with_container(world: World, host: Machine, join: str) -> None:
    with Engine(world.site, host) as engine:
        engine.start()
        host.run(f"useradd -u 2002 packer; {join}")
        assert json.loads(Visitor(world, "crate").request("/variables"))["GREETING"] == "kept"
        warning, user = host.run("registryctl exec crate -- node -p 'process.getuid()'").splitlines()
        assert "web is not internal" in warning and user == "2002", (warning, user)
        world.remove("crate", [host])


def rebuild(world: World) -> None:
    old = world.hosts
    token = old[0].run("registryctl token create rebuild-ci --grant deploy:web --out ci.token >/dev/null 2>&1; cat ci.token")
    signatures, served = Visitor(world, "web").sample("signature"), certificate(world, old[0])
    old[1].run(HAND_EDITS)
    Images(world.storage).push("kept", "kept")
    world.add_name("crate")
    with Engine(world.site, old[2]) as engine:
        engine.start()
        old[2].run(f"useradd -u 2001 packer; {CONTAINER}")
        Visitor(world, "crate").await_version("kept")
        with customers(world):
            in_parallel(lambda host: host.run("systemctl is-active flux-backup.timer; systemctl start flux-backup"), old)
    new = [new_host(world, number) for number in (21, 22, 23)]
    for lost, host in zip(old, new, strict=True):
        destroy(world, lost)
        hand_over(lost, host, old[0])
        run("cp", "-r", "--preserve=timestamps", lost.root / "srv/web", host.root / "srv")
        host.run("cp -a /srv/web/v1 /srv/web/rebuilt")
    world.hosts = new
    refusals(new[0])

    output = new[0].run(f"registryctl init --address {new[0].address} {RESTORE}")
    assert "token rebuild-ci" in output and "service web at version v1" in output, output
    print(output)
    [invitation] = re.findall(r"flux_join\S+", output)
    join = f"registryctl join {invitation} {RESTORE}"
    join_with_hand_edits(new[1], join)
    join_with_container(world, new[2], join)
    site = Visitor(world, "web")
    assert site.sample("host") == {host.name for host in new}
    assert site.sample("signature") == signatures
    assert {certificate(world, host) for host in new} == {served}
    with customers(world):
        new[2].run(f"registryctl --token {token} deploy web rebuilt --hold 2s")
    assert site.sample("version") == {"rebuilt"}


def large_catalog(world: World) -> None:
    """It has a cluster of its own, and runs only if it is named."""
    old, new = new_host(world, 31), new_host(world, 32)
    # A balancer would check the instances.
    old.run(f"registryctl init --address {old.address}; systemctl stop flux-balancer.socket flux-balancer")
    tls = ssl.create_default_context(cafile=old.root / "etc/flux/ca.pem")
    headers = {"Authorization": f"Bearer {old.run('cat /etc/flux/registry/root.token')}", "Content-Type": "application/json"}

    def register(numbers: range) -> None:
        connection = http.client.HTTPSConnection(old.address, 8081, timeout=60, context=tls)
        for number in numbers:
            instance = {"service": f"s{number // 100}", "url": "http://127.0.0.1:1", "ttlMs": 3_600_000}
            connection.request("PUT", f"/v1/instances/i{number}", json.dumps(instance), headers)
            response = connection.getresponse()
            body = response.read()
            assert response.status < 300, body
        connection.close()

    def measure(host: Machine, arguments: str) -> None:
        host.run(f"/usr/bin/time -f %M -o peak registryctl {arguments}")
        peak = int(host.run("cat peak"))
        print(f"registryctl {arguments}: {peak} KiB")
        assert peak < MEMORY_KIB_MAX

    in_parallel(register, [range(start, INSTANCES, 32) for start in range(32)])
    with visits(lambda: register(range(1))):
        measure(old, "backup")
    destroy(world, old)
    hand_over(old, new, old)
    measure(new, f"init --address {new.address} {RESTORE}")
    assert len(new.query("instances --timeout-s 60")["instances"]) == INSTANCES
    destroy(world, new)
