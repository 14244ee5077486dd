"""Debian machines for the installation tests: a private network, scratch roots, and systemd-nspawn."""

import contextlib
import os
import subprocess
import time
from pathlib import Path

PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def run(*args, **options):
    return subprocess.run([str(arg) for arg in args], check=True, timeout=120, **options)


def eventually(what, condition, seconds=60):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {seconds} s: {what}")
        time.sleep(0.2)
    return result


class Site(contextlib.ExitStack):
    """Machines on a bridge that has no route to anywhere else. Leaving the context removes them."""

    def __init__(self, base, work):
        super().__init__()
        self.base, self.work = Path(base), Path(work)
        self.switch = self.namespace("switch")
        run("ip", "-n", self.switch, "link", "add", "bridge0", "up", "type", "bridge")

    def namespace(self, name):
        name = f"flux-{os.getpid()}-{name}"
        run("ip", "netns", "add", name)
        self.callback(run, "ip", "netns", "delete", name)
        run("ip", "-n", name, "link", "set", "lo", "up")
        return name

    def network(self, name, address):
        """Returns a new network namespace on the bridge."""
        namespace, port = self.namespace(name), f"port{address.split('.')[-1]}"
        run("ip", "-n", self.switch, "link", "add", port, "type", "veth", "peer", "eth0", "netns", namespace)
        run("ip", "-n", self.switch, "link", "set", port, "up", "master", "bridge0")
        run("ip", "-n", namespace, "address", "add", f"{address}/24", "dev", "eth0")
        run("ip", "-n", namespace, "link", "set", "eth0", "up")
        return namespace

    def set_link(self, address: str, state: str) -> None:
        """Sets a machine's port `up` or `down`. It is then silent, as a machine without power is."""
        run("ip", "-n", self.switch, "link", "set", f"port{address.split('.')[-1]}", state)

    def root(self, name):
        """Returns a writable copy of the base system."""
        upper, work, root = (self.work / name / part for part in ("upper", "work", "root"))
        for directory in (upper, work, root):
            directory.mkdir(parents=True)
        run("mount", "-t", "overlay", "overlay", "-o", f"lowerdir={self.base},upperdir={upper},workdir={work}", root)
        self.callback(run, "umount", "--lazy", root)
        return root

    def spawn(self, name, root, namespace, *args):
        """Starts systemd-nspawn. Its output goes to `log(name)`."""
        join = "".join(f"echo $$ >'{group}/cgroup.procs'; " for group in self.control_groups(name))
        command = ["sh", "-ec", join + 'exec "$@"', "sh"]
        command += ["systemd-nspawn", "--quiet", "--register=no", "--keep-unit", "--console=pipe", "--resolv-conf=off"]
        command += [f"--machine={namespace}", f"--hostname={name}", f"--directory={root}"]
        command += [f"--network-namespace-path=/run/netns/{namespace}", *args]
        with self.log(name).open("w") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.callback(stop, process)
        return process

    def log(self, name):
        return self.work / f"{name}.log"

    def control_groups(self, name):
        """Creates a child of this process's group in each hierarchy that systemd manages, so machines share none."""
        top, groups = Path("/sys/fs/cgroup"), []
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controller, path = line.split(":", 2)
            if controller == "name=systemd":
                groups.append(top / "systemd" / path.lstrip("/"))
            elif not controller:
                groups.append((top / "unified" if (top / "unified").exists() else top) / path.lstrip("/"))
        groups = [group / f"flux-{os.getpid()}-{name}" for group in groups]
        for group in groups:
            # An earlier boot has left its groups.
            subprocess.run(["find", group, "-depth", "-type", "d", "-delete"], check=False, stderr=subprocess.DEVNULL)
            group.mkdir(exist_ok=True)
            self.callback(subprocess.run, ["find", group, "-depth", "-type", "d", "-delete"], check=False, stderr=subprocess.DEVNULL)
        return groups


def first_child(process):
    """Returns the pid of the machine's process 1, once systemd-nspawn has started it."""
    for pid in Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split():
        with contextlib.suppress(OSError):
            if any(line.startswith("NSpid:") and line.endswith("\t1") for line in Path(f"/proc/{pid}/status").read_text().splitlines()):
                return int(pid)
    return None


def stop(process):
    """Kills the machine's process 1, which ends all its processes."""
    if process.poll() is None:
        if pid := first_child(process):
            os.kill(pid, 9)
        else:
            process.kill()
    process.wait(30)


def enter(pid):
    """Returns the prefix of a command that runs inside the machine."""
    return ["nsenter", "--all", f"--target={pid}", "env", "-i", "-C", "/", f"PATH={PATH}", "HOME=/root"]
