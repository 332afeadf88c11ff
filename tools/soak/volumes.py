"""The command `scripts/soak volumes`: faults for services with volumes, and a search for their data."""

import argparse
import shutil
import sys
import time
from collections.abc import Callable, Sequence

from tools.lab.client_host import ClientHost
from tools.lab.cluster import three_hosts
from tools.lab.disk import FILE_SYSTEMS
from tools.lab.ending import until_signal
from tools.lab.host import ROOT, LabError
from tools.lab.lab import Lab
from tools.soak.volume_faults import FAULTS, FaultSoak, hosts_with_disks_and_clocks
from tools.soak.volume_moves import MoveSoak


def main() -> int:
    """Run the soak test; one line for each step."""
    options = command_line().parse_args()
    try:
        return run_steps(options) if options.minutes is None else run_faults(options)
    except (AssertionError, LabError) as error:
        print(f"soak volumes: seed {options.seed}: {error}", file=sys.stderr)
        return 1


def command_line() -> argparse.ArgumentParser:
    """The options of `scripts/soak volumes`."""
    parser = argparse.ArgumentParser(
        prog="scripts/soak volumes",
        description="Move the volume of a PostgreSQL that is written to, drain its node, cut its"
        " power, kill moves at random moments, and look for every acknowledged row. Needs root.",
    )
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--moves", type=int, default=3, help="without --minutes")
    parser.add_argument("--kills", type=int, default=10, help="without --minutes")
    parser.add_argument("--name", default="volumes", help="of the lab")
    parser.add_argument("--subnet", default="10.84.0.0/24", help="of the lab")
    parser.add_argument("--engine", help="releases of Docker, as for scripts/lab")
    long = parser.add_argument_group(
        "the long soak test",
        "PostgreSQL, an object store and two services that share one of two volumes are written to"
        " under random faults. Exit code 1 if an acknowledged write is lost, a volume is new or has"
        " two writers, a command fails or the cluster does not recover, or a container ends for"
        " another reason than its own move or the power, engine or full disk of its own host.",
    )
    long.add_argument("--minutes", type=float, help="begin rounds of faults for so long")
    long.add_argument(
        "--faults",
        type=some_of(FAULTS),
        default=FAULTS,
        help=f"some of {', '.join(FAULTS)}; the first three hit stackd (default: all)",
    )
    long.add_argument(
        "--file-systems",
        type=some_of(FILE_SYSTEMS),
        default=FILE_SYSTEMS,
        help="of the hosts' disks, in turn (default: ext4,xfs)",
    )
    long.add_argument("--managers", type=int, choices=(1, 3), default=3)
    long.add_argument("--stop-early", action="store_true", help="after the first violation")
    return parser


def some_of(known: Sequence[str]) -> Callable[[str], list[str]]:
    """The type of an option that takes a list with commas."""

    def parse(text: str) -> list[str]:
        for word in text.split(","):
            if word not in known:
                raise argparse.ArgumentTypeError(f"{word!r} is none of {', '.join(known)}")
        return text.split(",")

    return parse


def run_steps(options: argparse.Namespace) -> int:
    """The short soak test: a fixed series of steps with a database."""
    began = time.monotonic()
    with three_hosts(options.name, options.subnet, options.engine) as cluster:
        cluster.restore()
        cluster.load_images("guestbook")
        soak = MoveSoak(cluster, options.seed, lambda text: print(text, flush=True))
        rows = soak.run(moves=options.moves, kills=options.kills)
    print(f"all {rows} acknowledged rows are there; {time.monotonic() - began:.0f} s")
    return 0


def run_faults(options: argparse.Namespace) -> int:
    """The long soak test; the logs of the hosts are kept."""

    def say(text: str) -> None:
        print(time.strftime("%T", time.gmtime()), text, flush=True)

    lab = Lab(options.name, subnet=options.subnet, engine=options.engine)
    logs = ROOT / f".lab/results/{options.name}-{options.seed}"
    with (
        hosts_with_disks_and_clocks(lab, options.file_systems, options.managers) as cluster,
        ClientHost(lab).plugged_in() as machine,
    ):
        soak = FaultSoak(cluster, machine, options.seed, say)
        try:
            soak.run(options.minutes, options.faults, stops_early=options.stop_early)
        finally:
            logs.mkdir(parents=True, exist_ok=True)
            for log in lab.state.glob("h*/*.log"):
                shutil.copy(log, logs / f"{log.parent.name}-{log.name}")
            hosts_s = sum(lab.cpu_seconds(host) for host in cluster.hosts)
            print(*soak.summary(), sep="\n")
            print(f"CPU time: hosts {hosts_s:.0f} s, this program {time.process_time():.0f} s")
            print(f"seed {options.seed}; the logs are in {logs}")
    return 1 if soak.violations else 0


if __name__ == "__main__":
    sys.exit(until_signal(main))
