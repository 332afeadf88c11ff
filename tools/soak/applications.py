"""`scripts/soak applications`: real applications lead the same life under Compose and on a cluster."""

import argparse
import functools
import sys

from tools.applications.catalogue import APPLICATIONS
from tools.applications.life import live
from tools.lab.cluster import three_hosts
from tools.lab.ending import until_signal


def main() -> int:
    """Run the named applications, by default all, side by side."""
    parser = argparse.ArgumentParser(prog="scripts/soak applications", description=__doc__)
    parser.add_argument("names", metavar="NAME", nargs="*", help=", ".join(APPLICATIONS))
    parser.add_argument("--engines", default="newest,20.10", help="the hosts take these in turn")
    options = parser.parse_args()
    if unknown := sorted(set(options.names) - APPLICATIONS.keys()):
        parser.error(f"{unknown[0]}: no such application; there are: {', '.join(APPLICATIONS)}")
    names = dict.fromkeys(options.names or APPLICATIONS)
    with three_hosts("apps", "10.84.19.0/24", options.engines) as cluster:
        cluster.restore()
        try:
            live(
                cluster, [APPLICATIONS[one] for one in names], functools.partial(print, flush=True)
            )
        except AssertionError as error:
            print(f"failed: {error}")
            for service in sorted(cluster.service_names()):
                print(cluster.stack("service", "ps", service, code=None).stdout)
            return 1
    print(f"the cluster has lost no write of {', '.join(names)}")
    return 0


if __name__ == "__main__":
    sys.exit(until_signal(main))
