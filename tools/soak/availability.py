"""`scripts/soak availability`: the example of high availability survives any one server.

Visitors upload pictures through a name, while a pipeline deploys and servers lose their power or
cable, reboot, and are replaced. No acknowledged picture may be missing. Needs root and micromamba.
"""

import argparse
import sys

from tools.availability import faults, pushes, upkeep
from tools.availability.servers import Site
from tools.availability.traffic import Traffic
from tools.lab.ending import until_signal
from tools.lab.host import LabError, end_processes_in
from tools.lab.lab import Lab

EVENTS = (
    faults.cut_power_in_turn,
    faults.cut_cable,
    faults.cut_all_power,
    faults.reboot,
    upkeep.replace_server,
    faults.cut_cable,  # after which the site depends on the new server
)


def soak(site: Site, *, only_pushes: bool) -> list[faults.Figure]:
    """Deploy the example, lead it through all events, and return their figures."""
    site.set_up()
    site.type("stack deploy")
    site.wait_until_whole()
    site.type("stack cluster doctor --strict")
    site.type("stack top --once")
    traffic = Traffic(site)
    with traffic.uploading():
        pushes.push_web_code(site)
    if only_pushes:
        print(f"all {traffic.check()} acknowledged pictures are there")
        return []
    upkeep.restore_and_import(site, traffic)
    figures = []
    with traffic.uploading():
        for event in EVENTS:
            for figure in event(site, traffic):
                print(f"{figure.seconds:5.1f} s  {figure.event}", flush=True)
                figures.append(figure)
    print(f"all {traffic.check()} acknowledged pictures are there")
    return figures


def main() -> int:
    """Run the soak test in a lab of its own."""
    parser = argparse.ArgumentParser("scripts/soak availability", description=__doc__)
    parser.add_argument("--engine", default="20.10", help="the release of Docker")
    parser.add_argument("--only-pushes", action="store_true", help="end after the new releases")
    options = parser.parse_args()
    with Lab("availability-soak", subnet="10.109.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        site = Site(lab, options.engine)
        try:
            figures = soak(site, only_pushes=options.only_pushes)
        except (LabError, AssertionError) as error:
            site.type("stack ps --no-trunc site; stack logs --tail 20 site", code=None)
            print(f"FAILED: {error}")
            return 1
        finally:
            if lab.switch.exists:
                end_processes_in(lab.switch.name)  # the name server and the mirror
    late = [one for one in figures if one.limit_s is not None and one.seconds > one.limit_s]
    for figure in late:
        print(f"FAILED: {figure.event}: {figure.seconds:.1f} s is over {figure.limit_s} s")
    if late:
        return 1
    print("passed")
    return 0


if __name__ == "__main__":
    sys.exit(until_signal(main))
