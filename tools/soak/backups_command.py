"""The command `scripts/soak backups`: kills daemons, crashes hosts and fills disks during backups.

A service counts in two volumes. Each fault comes once a round, at a random moment of a backup run.
Afterwards the other node must have a consistent backup of both volumes, with the right checksums,
and backups must go on.
"""

import argparse
import random
import sys
import tempfile
import time
from pathlib import Path

from tools.lab.cluster import HOSTS, Cluster
from tools.lab.disk import FILE_SYSTEMS
from tools.lab.ending import until_signal
from tools.lab.host import LabError
from tools.lab.lab import Lab
from tools.soak.backups import DISK_FAULTS, FAULTS, BackupSoak


def main() -> int:
    """Run the faults in a seeded order."""
    parser = argparse.ArgumentParser(
        prog="scripts/soak backups",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--file-system", choices=FILE_SYSTEMS, default="ext4")
    options = parser.parse_args()
    rng = random.Random(options.seed)
    faults = [*FAULTS, *DISK_FAULTS] * options.rounds
    rng.shuffle(faults)
    with Lab("soak-backups") as lab, tempfile.TemporaryDirectory(prefix="sy-backups-") as directory:
        lab.down()  # what a run that was killed has left
        for host in HOSTS:
            lab.give_disk(host, 4 << 30, options.file_system)
        lab.up(len(HOSTS), stackd=True)
        cluster = Cluster(lab, Path(directory))
        cluster.restore()
        soak = BackupSoak(cluster)
        soak.deploy(backups=1, every="10s")
        soak.wait_for_a_backup()
        for fault in faults:
            began = time.monotonic()
            soak.suffer(fault, rng)
            print(
                f"{fault}: the backup is complete; the next one came after {time.monotonic() - began:.0f} s",
                flush=True,
            )
    return 0


if __name__ == "__main__":
    try:
        sys.exit(until_signal(main))
    except (AssertionError, LabError) as error:
        sys.exit(f"soak backups: {error}")
