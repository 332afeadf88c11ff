"""Run Stackyard on Debian 13 with its own kernel, in an emulator.

    worker    a server without Docker joins a cluster, and is rebooted
    manager   a server with Docker and ufw creates a cluster, loses its power, and mounts NFS
    files     the unit tests of volumes and backups that handle real files run on the server

Without a name, all parts run. Each has its own lab, named server-PART, so several commands can run
different parts side by side.

The other node is an ordinary host with wireguard-go. All images but the proxy's are busybox. In the
end AppArmor must have denied nothing, and `stack node uninstall` must leave the server's packages,
rules, links and units as they were. After a failure, the server's journal is in .lab/results/.

The emulated processor is many times slower than a real one, so give each part a free core, or units
time out at boot. To save time, the kernel runs without address randomization and CPU mitigations,
systemd's timers are off, and the heartbeat period is 20 seconds. Delete .lab/tools/debian-13-server
to get a newer kernel.
"""

import argparse
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from tools.lab.ending import until_signal
from tools.lab.host import ROOT, LabError, missing_requirement
from tools.lab.lab import Lab
from tools.server import (
    file_tests,
    installation,
    networks,
    nfs_share,
    outages,
    pauses,
    pressure,
    services,
)
from tools.server.site import Site

Step = Callable[[Site], None]

PARTS: Final[Mapping[str, Sequence[Step]]] = {
    "worker": (
        installation.boot_bare,
        installation.stock_settings,
        installation.join,
        services.deploy,
        networks.traffic,
        services.containers,
        networks.rotate_keys,
        networks.restart_networkd,
        services.backup,
        services.move,
        networks.doctor,
        outages.reboot,
        networks.restart_nftables,  # the rules are others once the node has booted with Stackyard
        services.apparmor,
        installation.uninstall,
    ),
    "manager": (
        installation.boot_with_docker,
        installation.create_cluster,
        services.deploy,
        networks.traffic,
        pauses.freeze,
        pressure.greedy_container,
        outages.power_cut,
        nfs_share.nfs,
        services.apparmor,
        installation.uninstall,
    ),
    "files": (file_tests.boot_with_tests, installation.stock_settings, file_tests.unit_tests),
}


def main() -> int:
    """Run the named parts; the exit code says whether all have passed."""
    names = {part: [step.__name__ for step in steps] for part, steps in PARTS.items()}
    parser = argparse.ArgumentParser(
        "scripts/soak server",
        description=__doc__,
        epilog="\n".join(f"steps of {part}: {' '.join(steps)}" for part, steps in names.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("parts", nargs="*", metavar="PART")
    parser.add_argument("--keep", action="store_true", help="leave the lab up after a failure")
    parser.add_argument(
        "--steps",
        nargs="+",
        default=[],
        metavar="STEP",
        help="run only these steps, in the lab as it is, and leave it up",
    )
    wanted = parser.parse_args()
    parts = wanted.parts or list(PARTS)
    for part in parts:
        if part not in PARTS:
            parser.error(f"no such part: {part}")
        if unknown := set(wanted.steps) - set(names[part]):
            parser.error(f"the part {part} has no step {', '.join(sorted(unknown))}")
    if reason := missing_requirement():
        parser.error(reason)
    failed = [part for part in parts if not run_part(part, wanted.steps, keeps=wanted.keep)]
    print(f"FAILED: {', '.join(failed)}" if failed else "passed")
    return 1 if failed else 0


def run_part(part: str, only: Sequence[str], *, keeps: bool) -> bool:
    """Run a part, or only some of its steps, up to the first failure; return whether it passed."""
    site = Site(Lab(f"server-{part}", subnet=nfs_share.SUBNET))
    if only:
        return all(run_step(site, step) for step in PARTS[part] if step.__name__ in only)
    site.lab.down()  # what an earlier run has left
    has_passed = False
    try:
        has_passed = all(run_step(site, step) for step in PARTS[part])
    finally:
        if has_passed or not keeps:
            site.lab.down()
    return has_passed


def run_step(site: Site, step: Step) -> bool:
    """Run a step, print its result, and return whether it passed."""
    began_s = time.monotonic()
    name = f"{site.lab.name}: {step.__name__}"
    try:
        step(site)
    except (LabError, AssertionError) as error:
        print(f"== {name} FAILED: {error}", flush=True)
        save_journal(site)
        return False
    print(f"== {name} passed in {time.monotonic() - began_s:.0f} s", flush=True)
    return True


def save_journal(site: Site) -> None:
    """Copy the server's journal out of the lab."""
    file = ROOT / f".lab/results/{site.lab.name}.log"
    file.parent.mkdir(parents=True, exist_ok=True)
    try:
        file.write_text(site.server.run("journalctl"))
    except LabError as error:
        print(f"the server's journal cannot be read: {error}")
    else:
        print(f"the server's journal is in {file}")


if __name__ == "__main__":
    sys.exit(until_signal(main))
