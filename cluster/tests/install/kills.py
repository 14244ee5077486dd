"""Kills a command of `registryctl` at one of its kill points, which only a build with debug assertions has.

To test a release package, set DEBUG_CLUSTER to the unoptimised `cluster` of the same commit. The commands that are killed
then run from that file, and everything else runs from the package.
"""

import os
import shutil

from guide import Host

KILLED = "137"


def kill_at(host: Host, point: str, command: str) -> str:
    """Runs `command`, and returns its output. Fails unless SIGKILL has ended it."""
    copy = host.root / "opt/debug/registryctl"
    if (debug := os.environ.get("DEBUG_CLUSTER")) and not copy.exists():
        copy.parent.mkdir(parents=True)
        shutil.copy(debug, copy)
    script = f"cd /root; PATH=/opt/debug:$PATH; FLUX_FAILPOINT={point} {command} 2>&1; printf '\\n%s' $?"
    output, _, code = host.output(script).rpartition("\n")
    assert code == KILLED, f"`{command}` exited with {code} instead of being killed at {point}; a release package needs DEBUG_CLUSTER:\n{output}"
    return output
