"""A Docker daemon for a machine.

systemd-nspawn denies the daemon its firewall rules and control groups. It therefore runs beside the machine, in the same
network namespace, and the machine has its socket. It does not see the machine's files, so scenarios must not mount paths.
"""

import contextlib
import json
import subprocess
import tempfile
from pathlib import Path

from guide import Host
from machines import Site, enter, eventually, first_child, run, stop


class Engine(contextlib.ExitStack):
    """Leaving the context ends the daemon and its containers."""

    def __init__(self, site: Site, host: Host) -> None:
        super().__init__()
        self.host, self.work = host, Path(tempfile.mkdtemp(prefix="docker-", dir=site.work))
        # The shell is process 1. It keeps the namespaces while the daemon restarts, and reaps orphans.
        command = ["nsenter", f"--net=/run/netns/{host.namespace}", "unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        holder = subprocess.Popen([*command, "bash", "-ec", "mount -t tmpfs tmpfs /run; echo; sleep infinity & wait"], stdout=subprocess.PIPE)
        # An interrupt does not reach the thread of a step, so the site stops the daemon too.
        site.callback(stop, holder)
        self.callback(stop, holder)
        assert holder.stdout and holder.stdout.readline()
        self.inside = enter(first_child(holder))
        host.run("systemctl mask docker.service docker.socket; ln -sf /var/lib/docker.sock /run/docker.sock")

    def start(self, *, live_restore: bool = False) -> None:
        settings = {
            "hosts": [f"unix://{self.host.root}/var/lib/docker.sock"],
            "data-root": str(self.work / "data"),
            "insecure-registries": ["10.0.0.0/24"],
            "live-restore": live_restore,
        }
        config, log = self.work / "daemon.json", self.work / "log"
        config.write_text(json.dumps(settings))
        with log.open("w") as output:
            # Linux can share the CPU by session, and under systemd the daemon has its own.
            command = [*self.inside, "/usr/sbin/dockerd", "--config-file", config]
            self.daemon = subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True)

        def responds() -> str:
            assert self.daemon.poll() is None, log.read_text()
            return self.host.output("docker ps")

        eventually("Docker starts", responds, 120)

    def stop(self) -> None:
        run(*self.inside, "sh", "-c", "kill $(cat /run/docker.pid)")
        self.daemon.wait(120)
