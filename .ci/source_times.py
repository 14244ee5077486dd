"""Lets a new checkout reuse the packages that an earlier run has compiled from the same sources.

Usage: source_times.py save | restore

Cargo compares modification times, and a new checkout has new ones. `save` records the hash and time of each file in
CARGO_TARGET_DIR, and `restore` gives the unchanged files their recorded times.
"""

import hashlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path

TARGET = Path(os.environ["CARGO_TARGET_DIR"])
RECORD = TARGET / "source-times.json"
# These macros depend on the checkout's path, which Cargo does not track.
USES_PATH = re.compile(rb'env!\("CARGO_MANIFEST_DIR"\)|set_commit\(flux_commit')


def sources() -> list[Path]:
    names = subprocess.check_output(["git", "ls-files", "-z"], text=True).split("\0")
    return [path for path in map(Path, names) if path.is_file() and not path.is_symlink()]


def digest(path: Path) -> str:
    contents = path.read_bytes()
    checkout = os.getcwdb() if USES_PATH.search(contents) else b""
    return hashlib.sha256(contents + checkout).hexdigest()


def save() -> None:
    partial = RECORD.with_suffix(".partial")
    partial.write_text(json.dumps({str(path): [digest(path), path.stat().st_mtime_ns] for path in sources()}))
    partial.replace(RECORD)


def is_record_current() -> bool:
    """Whether Cargo has compiled nothing since `save`. The sources of a later build are unknown."""
    builds = (build for depth in ("*", "*/*") for build in TARGET.glob(f"{depth}/build/*/*/fingerprint/invoked.timestamp"))
    return RECORD.exists() and all(build.stat().st_mtime_ns < RECORD.stat().st_mtime_ns for build in builds)


def restore() -> None:
    # Earlier times would mislead the builds in the checkout's own target directory.
    if Path("target").exists() or not is_record_current():
        return
    recorded = json.loads(RECORD.read_text())
    for path in sources():
        known_digest, time = recorded.get(str(path), (None, 0))
        if known_digest == digest(path):
            os.utime(path, ns=(time, time))
        else:
            path.touch()


if __name__ == "__main__":
    {"save": save, "restore": restore}[sys.argv[1]]()
