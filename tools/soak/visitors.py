"""`scripts/soak visitors`: visitors are no worse off than under Compose on one server.

A site with PostgreSQL goes through each event under Compose and on three nodes. The cluster may
fail no more requests and lose no write, and its reports must be true. The events that strike a
whole server follow, one at a time, then the default backups, and patching comes last. The form
`django` has releases of its own, and no events. Needs root.

Give a run two free cores, because a busy machine lengthens outages at random. Requests, reports,
the output of commands and the nodes' logs stay in .lab/results/.
"""

import argparse
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tools.lab.cluster import HOSTS
from tools.lab.ending import until_signal
from tools.lab.evidence import save_evidence
from tools.lab.host import ROOT
from tools.lab.lab import Lab
from tools.visitors import django_form, patching, table
from tools.visitors.booting_servers import booted
from tools.visitors.comparison import Case, compare
from tools.visitors.events import EVENTS, WITH_OWN_DISKS, name_of
from tools.visitors.project import FORMS
from tools.visitors.server_cases import ServerCase, compare_in_turn
from tools.visitors.server_events import SERVER_EVENTS
from tools.visitors.servers import COMPOSE_HOST, Servers, serving, start_hosts
from tools.workloads.default_backups import DISK_BYTES

JOBS = 6
"""So many cases at a time leave two cores mostly idle."""
_BOOTING_ENGINE = "20.10"
_EVENTS = {name_of(event): event for event in EVENTS}
_SERVER_EVENTS = {event.name: event for event in SERVER_EVENTS}
_DEFAULT_BACKUPS = name_of(WITH_OWN_DISKS)
_NAMES = (*_EVENTS, *_SERVER_EVENTS, _DEFAULT_BACKUPS, patching.NAME)


def soak(cases: Sequence[Case], servers: Servers, jobs: int) -> list[str]:
    """Print the table of some cases, and return the rules that they have broken."""
    violations = []
    print(table.HEAD, flush=True)
    for comparison in compare(cases, servers, jobs):
        case = comparison.case
        records = (comparison.compose.record, comparison.cluster.record)
        if not comparison.errors:
            print(table.lines(name_of(case.event), case.form, *records), flush=True)
        violations += [f"{comparison.name}: {text}" for text in comparison.violations()]
    print(f"\n{table.LEGEND}\n")
    return violations


def soak_servers(cases: Sequence[ServerCase], servers: Servers) -> list[str]:
    """Print the table of some server events, and return the rules that they have broken."""
    violations = []
    print(table.SERVER_HEAD, flush=True)
    for comparison in compare_in_turn(cases, servers):
        compose = comparison.compose.record if comparison.compose else None
        records = (compose, comparison.cluster.record, comparison.fault)
        if comparison.errors:
            print(f"{comparison.name}: {'; '.join(comparison.errors)}", flush=True)
        else:
            print(table.server_lines(*comparison.case, *records), flush=True)
        violations += [f"{comparison.name}: {text}" for text in comparison.violations()]
    print(f"\n{table.SERVER_LEGEND}\n")
    return violations


def soak_default_backups(options: argparse.Namespace, directory: Path) -> list[str]:
    """Print the table of the plain file on disks that fill, and return the rules that it broke."""
    directory.mkdir()
    with Lab("visitors", subnet="10.110.0.0/24", engine=options.engine) as lab:
        lab.down()  # what a run that was killed has left
        lab.checkout = options.checkout.resolve()
        for host in HOSTS:
            lab.give_disk(host, DISK_BYTES)
            lab.give_clock(host)
        try:
            start_hosts(lab)
            with serving(lab, COMPOSE_HOST, directory) as servers:
                return soak([Case(WITH_OWN_DISKS, "plain")], servers, jobs=1)
        finally:
            save_evidence(lab, directory)


def soak_patching(forms: Sequence[str], options: argparse.Namespace, directory: Path) -> list[str]:
    """Print the table of the patching, and return the rules that it has broken."""
    directory.mkdir()
    with Lab("patching", subnet="10.110.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        lab.checkout = options.checkout.resolve()
        engine = (options.engine or _BOOTING_ENGINE).partition(",")[0]
        with booted(lab, directory, engine) as servers:
            outcome = patching.patch(servers, forms)
    print(table.PATCHING_HEAD)
    for form, records in outcome.records.items():
        print(table.patching_lines(patching.NAME, form, *records))
    print()
    return [f"{patching.NAME}: {text}" for text in patching.violations(outcome)]


def main() -> int:
    """Run the soak test in a lab of its own."""
    options = _options()
    names = list(dict.fromkeys(options.events)) or _NAMES
    if options.form == django_form.FORM:
        names = []
    events = [_EVENTS[name] for name in names if name in _EVENTS]
    has_django = options.form == django_form.FORM or not (options.form or options.events)
    forms = [options.form] if options.form else FORMS
    cases = [Case(event, form) for event in events for form in forms]
    server_events = [_SERVER_EVENTS[name] for name in names if name in _SERVER_EVENTS]
    server_cases = [
        ServerCase(event, form)
        for event in server_events
        for form in event.forms_to_run(options.form)
    ]
    violations = []
    results = ROOT / ".lab/results"
    results.mkdir(parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix="visitors-", dir=results))
    print(f"The projects, requests, reports and logs are kept in {directory}\n", flush=True)
    if cases or server_cases or has_django:
        with Lab("visitors", subnet="10.110.0.0/24", engine=options.engine) as lab:
            lab.down()  # what a run that was killed has left
            lab.checkout = options.checkout.resolve()
            try:
                start_hosts(lab)
                with serving(lab, COMPOSE_HOST, directory) as servers:
                    if cases:
                        violations += soak(cases, servers, options.jobs)
                    if has_django:
                        violations += django_form.violations(servers)
                    if server_cases:
                        violations += soak_servers(server_cases, servers)
            finally:
                save_evidence(lab, directory)
    if _DEFAULT_BACKUPS in names and "plain" in forms:
        violations += soak_default_backups(options, directory / _DEFAULT_BACKUPS)
    if patching.NAME in names:
        violations += soak_patching(forms, options, directory / patching.NAME)
    for violation in violations:
        print(f"FAILED: {violation}")
    if violations:
        return 1
    print("passed")
    return 0


def _options() -> argparse.Namespace:
    listed = "".join(f"\n  {name:<26}{event.__doc__}" for name, event in _EVENTS.items())
    listed += "".join(f"\n  {event.name:<26}{event.summary}" for event in SERVER_EVENTS)
    listed += f"\n  {_DEFAULT_BACKUPS:<26}{WITH_OWN_DISKS.__doc__}"
    listed += f"\n  {patching.NAME:<26}{patching.SUMMARY}"
    parser = argparse.ArgumentParser(
        "scripts/soak visitors",
        description=__doc__,
        epilog=f"events:{listed}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("events", nargs="*", metavar="EVENT", help="default: all")
    parser.add_argument(
        "--form",
        choices=(*FORMS, django_form.FORM),
        help="of the compose file; default: all of an event",
    )
    parser.add_argument(
        "--servers", action="store_true", help="add all events that strike a server to those named"
    )
    parser.add_argument(
        "--jobs", type=int, default=JOBS, help="how many sites each side runs at once"
    )
    parser.add_argument("--engine", help="the releases of Docker, as for scripts/lab")
    parser.add_argument(
        "--checkout", type=Path, default=ROOT, help="has the daemons and the client to measure"
    )
    options = parser.parse_args()
    for name in options.events:
        if name not in _NAMES:
            parser.error(f"{name} is no event; choose from {', '.join(_NAMES)}")
        if name in _SERVER_EVENTS and not _SERVER_EVENTS[name].forms_to_run(options.form):
            parser.error(f"--form: {name} does not run in the form {options.form}")
        if name == _DEFAULT_BACKUPS and options.form == "guide":
            parser.error(f"--form: {name} does not run in the form {options.form}")
    if options.servers:
        options.events += _SERVER_EVENTS
    if options.form == django_form.FORM and options.events:
        parser.error(f"--form: {options.form} has no events")
    if options.jobs < 1:
        parser.error(f"--jobs: {options.jobs} is below the minimum of 1")
    if not (options.checkout / ".venv/bin/stackd").exists():
        parser.error(f"--checkout: {options.checkout} has no .venv/bin/stackd")
    return options


if __name__ == "__main__":
    sys.exit(until_signal(main))
