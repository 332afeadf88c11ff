"""Runs the simulations of Raft or of data over many seeds, and prints each failure.

scripts/simulate --seeds 0..9999             for every seed two groups, and the life of one storage
scripts/simulate --seeds 17 --members        repeat one, here the group whose members change
scripts/simulate --seeds 0..999 --store      whole stores with clients, whose histories are judged
scripts/simulate --seeds 0..23 --hours 1     groups that live for an hour of simulated time each
scripts/simulate --seeds 0..9999 --data      commands and faults, under which no data may be lost
scripts/simulate --seeds 0..999 --homes      of these, only replicas, plain drains, vanished volumes
scripts/simulate --seeds 0..999 --previews   of these, only those with previews beside other stacks
scripts/simulate --seeds 0..999 --restores   of these, only restores of stacks that faults interrupt
scripts/simulate --seeds 0..999 --mishaps    of these, only emptied or failing volumes, and Ctrl-C
scripts/simulate --seeds 0..999 --leases     of these, only hanging engines and daemons, and fencing
"""

import argparse
import logging
import os
import sys
import time
import traceback
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from cluster.runtime.log import log
from tests.simulation.data_defaults import DefaultSimulation, default_scenario_of
from tests.simulation.data_homes import HomeSimulation, home_scenario_of
from tests.simulation.data_leases import LeaseSimulation, lease_scenario_of
from tests.simulation.data_mishaps import MishapSimulation, mishap_scenario_of
from tests.simulation.data_previews import PreviewSimulation, preview_scenario_of
from tests.simulation.data_restores import RestoreSimulation, restore_scenario_of
from tests.simulation.data_scenarios import scenario_of
from tests.simulation.data_simulation import DataSimulation, story_of
from tests.simulation.raft_simulation import TICKS_IN_AN_HOUR, Simulation
from tests.simulation.storage_simulation import StorageSimulation
from tests.simulation.store_simulation import StoreSimulation
from tools.support.random_cases import seed_range

STEPS = 600
OF_DATA = {
    "data": (DataSimulation, scenario_of),
    "homes": (HomeSimulation, home_scenario_of),
    "previews": (PreviewSimulation, preview_scenario_of),
    "restores": (RestoreSimulation, restore_scenario_of),
    "mishaps": (MishapSimulation, mishap_scenario_of),
    "defaults": (DefaultSimulation, default_scenario_of),
    "leases": (LeaseSimulation, lease_scenario_of),
}
FAMILIES = ("group", "members", "storage", "store", *OF_DATA)
SILENT = logging.CRITICAL


def run(seed: int, family: str, steps: int, hours: float) -> tuple[str, Counter[str]]:
    """Return the line of a seed that fails, "" when it is clean, and what happened in a group."""
    logging.getLogger().setLevel(SILENT)  # `logging.disable` would hide errors from simulations
    log.setLevel(SILENT)
    seen: Counter[str] = Counter()
    try:
        match family:
            case "store":
                stores = StoreSimulation(seed)
                seen = stores.seen
                stores.play()
            case _ if family in OF_DATA:
                model, scenario_from = OF_DATA[family]
                data = model(scenario_from(seed))
                seen = data.seen
                data.play()
            case "storage":
                StorageSimulation(seed).play()
            case _:
                simulation = Simulation(seed, changeable=family == "members")
                seen = simulation.seen
                simulation.play(steps, ticks=hours * TICKS_IN_AN_HOUR)
    except Exception as error:
        while isinstance(error, ExceptionGroup):
            error = error.exceptions[0]
        place = traceback.extract_tb(error.__traceback__)[-1]
        again = f"scripts/simulate --seeds {seed} --{family}"
        if family in OF_DATA:
            return f"seed {seed}; again: {again}\n{story_of(scenario_from(seed), model)}", seen
        again += f" --hours {hours:g}" if hours else f" --steps {steps}"
        where = f"{Path(place.filename).name}:{place.lineno}"
        return f"seed {seed}: {repr(error)[:300]} ({where}); again: {again}", seen
    return "", seen


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument(
        "--seeds", type=seed_range, required=True, metavar="A..B", help="both included"
    )
    parser.add_argument(
        "--group", action="store_true", help="only groups whose members mostly stay"
    )
    parser.add_argument("--members", action="store_true", help="only groups whose members change")
    parser.add_argument("--storage", action="store_true", help="only the storage of one member")
    parser.add_argument("--store", action="store_true", help="only stores with clients")
    parser.add_argument("--data", action="store_true", help="only services with data")
    parser.add_argument("--homes", action="store_true", help="only homes; --data has them")
    parser.add_argument("--previews", action="store_true", help="only previews; --data has them")
    parser.add_argument("--restores", action="store_true", help="only restores; --data has them")
    parser.add_argument("--mishaps", action="store_true", help="only mishaps; --data has them")
    parser.add_argument("--defaults", action="store_true", help="only defaults; --data has them")
    parser.add_argument("--leases", action="store_true", help="only leases; --data has them")
    parser.add_argument("--steps", type=int, default=STEPS, help=f"of a group; {STEPS}")
    parser.add_argument("--hours", type=float, default=0.0, help="simulated time of a group; 0")
    parser.add_argument("--jobs", type=int, default=1, help="processes; 1")
    options = parser.parse_args()
    options.homes |= options.data
    options.previews |= options.data
    options.restores |= options.data
    options.mishaps |= options.data
    options.defaults |= options.data
    options.leases |= options.data
    begin = time.monotonic()
    default = FAMILIES[:1] if options.hours else FAMILIES[:3]
    families = [family for family in FAMILIES if getattr(options, family)] or default
    work = [(seed, family) for seed in options.seeds for family in families]
    failed = 0
    total: Counter[str] = Counter()
    for (seed, family), (line, seen) in zip(work, results(work, options), strict=True):
        total += seen
        if line:
            failed += 1
            print(line, flush=True)
        elif options.hours:
            print(f"seed {seed} --{family}: clean", flush=True)
    if options.hours or options.store or OF_DATA.keys() & families:
        print(", ".join(f"{total[name]} {name}" for name in sorted(total)))
    cpu_s = sum(os.times()[:4])
    print(f"{len(work)} runs, {failed} failed, {time.monotonic() - begin:.0f} s, CPU {cpu_s:.0f} s")
    return 1 if failed else 0


def results(
    work: list[tuple[int, str]], options: argparse.Namespace
) -> Iterator[tuple[str, Counter[str]]]:
    numbers, families = zip(*work, strict=True) if work else ((), ())
    same = [options.steps] * len(work), [options.hours] * len(work)
    if options.jobs == 1:
        yield from map(run, numbers, families, *same, strict=False)
        return
    with ProcessPoolExecutor(options.jobs) as pool:
        chunk = 1 if options.hours else 20
        yield from pool.map(run, numbers, families, *same, chunksize=chunk)


if __name__ == "__main__":
    sys.exit(main())
