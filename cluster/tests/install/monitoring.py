"""Sets up Prometheus and Alertmanager as docs/guides/monitor.md says, on a host that has only public addresses.

Usage: monitoring.py BASE_SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY
"""

import re
import sys

from closed_ports import PublicNetwork, expect, ipv4, ipv6
from guide import GUIDE
from machines import Site, eventually, run

PAGE = GUIDE.with_name("monitor.md").read_text()


def main(base: str, work: str, packages: str) -> None:
    with Site(base, work) as site:
        public = PublicNetwork(site)
        host = public.host(1, packages, "prometheus", "prometheus-alertmanager")
        (host.root / "etc/hosts").write_text("127.0.0.1 localhost\n")
        run("ip", "-n", host.namespace, "address", "flush", "dev", "eth0")
        host.run(f"registryctl init --address {ipv4(1)}; export DEBIAN_FRONTEND=noninteractive")
        for block in re.findall(r"```sh\n(echo 'ARGS=.*?)```", PAGE, re.DOTALL):
            host.run(re.sub(r"(?m)^(apt-get .*) (\S+)$", r"\1 /mnt/\2/*.deb", block))
        host.run("systemctl reload prometheus-alertmanager")
        for path, text in (("targets", '"health":"up"'), ("alertmanagers", ":9093")):
            url = f"http://localhost:9090/api/v1/{path}"
            eventually(f"Prometheus has its {path}", lambda url=url, text=text: text in host.output(f"curl -s {url}"))
        host.run(re.search(r"`(amtool .*?)`", PAGE)[1])
        for address in (ipv4(1), ipv6(1)):
            expect("refused", public.outsider, address, 9090, 9093, 9094, 9100)
    print("monitoring: passed")


if __name__ == "__main__":
    main(*sys.argv[1:4])
