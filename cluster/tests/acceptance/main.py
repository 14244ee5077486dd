"""Installs the guide's site, and runs scenarios on those machines. `run.sh` starts it.

Usage: main.py SYSTEM WORK_DIRECTORY PACKAGE_DIRECTORY [SCENARIO | SCENARIO.STEP]...

A scenario is a module in `scenarios`, and a step is one of its functions. Most steps mainly wait, so several sequences of them run
at once. Only the first sequence may touch `web` and `jobs`, which it finds and leaves at v1. Any other step installs services under
names of its own, and removes them. A failure ends the run only during the setup.
"""

import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable

from machines import Site
from scenarios import (
    alarms,
    backups,
    calls,
    containers,
    deploys,
    entry,
    footprint,
    hangs,
    recovery,
    remote,
    tutorial,
    variables,
    verdicts,
)
from world import World

Step = Callable[[World], None]

SETUP = (tutorial.create_cluster, tutorial.build_release, tutorial.install_site, tutorial.inspect)
SEQUENCES = (
    (
        footprint.idle,
        variables.secrets_stay_private,
        tutorial.change_secret,
        tutorial.migrate_and_roll_back,
        verdicts.crashes_show_their_traceback,
        recovery.gunicorn_and_celery_end,
        recovery.missing_copy_is_named,
    ),
    (verdicts.quiet_sites,),
    (variables.syntax, deploys.replace_copies, recovery.release_arrives_late, recovery.node_ends),
    (containers.run_image,),
    (hangs.all_copies, hangs.database),
    (hangs.long_request, hangs.overload),
)
# These need the machines to themselves.
LAST = (
    footprint.heavy_output,
    calls.django_calls_express,
    calls.express_calls_redis,
    remote.failures_change_nothing,
    remote.other_secret_is_named,
    remote.fourth_host,
    entry.holder_fails,
    entry.hosts_reboot_in_turn,
    entry.doctor_counts_holders,
    recovery.no_problem_remains,
    backups.full_disk,
    backups.rebuild,
)
# These wait 20 minutes for alarms, and run only if they are named.
ALARMS = (alarms.url_fails, alarms.routine_work, alarms.service_down, alarms.hosts_down)
# These have hosts of their own, and run only if they are named in full.
SLOW = (backups.large_catalog,)
JOURNAL_LINES = 40


def name(step: Step) -> str:
    return f"{step.__module__.removeprefix('scenarios.')}.{step.__name__}"


def matches(step: Step, pattern: str) -> bool:
    return f"{name(step)}.".startswith(f"{pattern}.")


def attempt(step: Step, world: World, failures: dict[str, str]) -> bool:
    since = time.monotonic()
    try:
        step(world)
    except Exception:  # noqa: BLE001 - The run reports it at the end.
        failures[name(step)] = traceback.format_exc()
        print(failures[name(step)])
        for host in world.hosts:
            lines = host.output(f"journalctl -u 'flux-run@*' | grep ' registryctl: ' | tail -n {JOURNAL_LINES}")
            print(f"--- the supervisors of {host.name}\n{lines}")
    has_passed = name(step) not in failures
    print(f"acceptance: {name(step)} {'passed' if has_passed else 'FAILED'} in {time.monotonic() - since:.0f} s")
    return has_passed


def main(system: str, work: str, packages: str, *wanted: str) -> None:
    known = [step for steps in (SETUP, *SEQUENCES, ALARMS, LAST, SLOW) for step in steps]
    if unknown := [pattern for pattern in wanted if not any(matches(step, pattern) for step in known)]:
        sys.exit(f"no such scenario or step: {', '.join(unknown)}; choose from {', '.join(sorted(map(name, known)))}")
    failures: dict[str, str] = {}
    with Site(system, work) as site:
        world = World(site, packages)

        def run(steps: Iterable[Step]) -> None:
            for step in steps:
                if not wanted or any(matches(step, pattern) for pattern in wanted):
                    attempt(step, world, failures)

        needs_site = not wanted or set(wanted) - set(map(name, SLOW))
        if needs_site and all(attempt(step, world, failures) for step in SETUP):
            # Daemon threads let an interrupt remove the machines at once.
            threads = [threading.Thread(target=run, args=(steps,), daemon=True) for steps in SEQUENCES]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            run(ALARMS if wanted else ())
            run(LAST)
        run(step for step in SLOW if name(step) in wanted)
    for step, error in failures.items():
        print(f"--- {step}\n{error}")
    if failures:
        sys.exit(f"acceptance: failed: {' '.join(failures)}")


if __name__ == "__main__":
    main(*sys.argv[1:])
