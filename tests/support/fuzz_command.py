"""The command `scripts/fuzz`: random input for everything that clients and files can reach."""

import argparse
import resource
import sys
import time
import traceback
import warnings
from collections.abc import Sequence

from hypothesis.errors import HypothesisWarning

from tests.support.random_input import TARGETS, run

_EXAMPLES = 300  # of a target before the next has its turn
_SHOWN = 2000


def main() -> int:
    """Try all targets in turn until the time is over; print and count what fails."""
    parser = argparse.ArgumentParser(
        prog="scripts/fuzz",
        description="Give random input to whatever reads texts of unauthenticated clients, tokens and users. A"
        " finding is an undocumented error, a second of processor time or too much memory for one"
        " case, or a result that is not read as the same again.",
    )
    parser.add_argument("--minutes", type=float, default=5)
    parser.add_argument("--seed", type=int, default=1, help="of the first round; the next has +1")
    parser.add_argument("--memory", type=int, default=2048, metavar="MIB", help="for all")
    parser.add_argument("target", nargs="*", help=f"one of: {', '.join(TARGETS)}")
    options = parser.parse_args()
    if unknown := set(options.target) - set(TARGETS):
        parser.error(f"no such target: {', '.join(unknown)}")
    resource.setrlimit(resource.RLIMIT_AS, 2 * (options.memory << 20,))
    warnings.simplefilter("ignore", HypothesisWarning)
    return _run(options.target or [*TARGETS], options.seed, 60 * options.minutes)


def _run(names: Sequence[str], seed: int, seconds: float) -> int:
    end = time.monotonic() + seconds
    failed: set[str] = set()
    while time.monotonic() < end and len(failed) < len(names):
        for name in names:
            if name in failed or time.monotonic() >= end:
                continue
            try:
                run(TARGETS[name], seed, _EXAMPLES)
            except Exception as error:  # whatever it is, it is a finding
                failed.add(name)
                print(f"{name}, seed {seed}: {_description(error)}\n", flush=True)
        print(f"seed {seed}: done", flush=True)
        seed += 1
    return 1 if failed else 0


def _description(error: Exception) -> str:
    """The error, where it comes from, and the smallest case, which hypothesis notes."""
    places = traceback.extract_tb(error.__traceback__)[-3:]
    lines = [f"{type(error).__name__}: {error}"[:_SHOWN]]
    lines += [f"  {place.filename}:{place.lineno} in {place.name}" for place in places]
    lines += [note[:_SHOWN] for note in getattr(error, "__notes__", ())]
    return "\n".join(lines)


if __name__ == "__main__":
    sys.exit(main())
