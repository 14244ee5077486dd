"""The CPU time and memory of a supervisor."""

import os
import time

from machines import eventually
from world import Machine, World

WINDOW_S = 20


def cpu_s(host: Machine, service: str) -> float:
    fields = host.run(f"cat /proc/{host.supervisor(service)}/stat").split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def memory_mib(host: Machine, service: str) -> float:
    """Leaves out the executable's pages, which all of flux's processes share."""
    return int(host.run(f"grep RssAnon /proc/{host.supervisor(service)}/status").split()[1]) / 1024


def idle(world: World) -> None:
    host = world.hosts[0]
    before = {service: cpu_s(host, service) for service in ("web", "jobs")}
    time.sleep(WINDOW_S)
    for service, start in before.items():
        share, memory = (cpu_s(host, service) - start) / WINDOW_S, memory_mib(host, service)
        print(f"the supervisor of {service} uses {share:.2%} of a core and {memory:.1f} MiB")
        assert share < 0.01 and memory < 20


def heavy_output(world: World) -> None:
    host, state = world.hosts[0], "/var/lib/flux-run/noisy"
    # The journal would slow the program down.
    host.run(f"""
        mkdir -p /run/systemd/system/flux-run@noisy.service.d
        printf '[Service]\\nStandardOutput=null\\n' >/run/systemd/system/flux-run@noisy.service.d/output.conf
        registryctl install noisy --port none --env-file /etc/flux/variables/web.env -- \\
            sh -c 'mkfifo start; cat start; yes {"word " * 20} | head -c 500MB; rm start; exec sleep infinity'
    """)
    sizes, since = [memory_mib(host, "noisy")], time.monotonic()
    host.run(f"echo >{state}/start")

    def has_ended() -> bool:
        sizes.append(memory_mib(host, "noisy"))
        return not host.output(f"ls {state}/start")

    eventually("the output ends", has_ended, 300)
    rate = 500 / (time.monotonic() - since)
    print(f"at {rate:.0f} MB/s, the supervisor went from {sizes[0]:.1f} to {max(sizes):.1f} MiB")
    assert rate >= 50 and max(sizes) < sizes[0] + 2
    assert "word word" in host.run("registryctl logs noisy --tail 5")
    world.remove("noisy", [host])
