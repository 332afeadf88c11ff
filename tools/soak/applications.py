"""`scripts/soak applications`: real applications lead the same life under Compose and on a cluster."""

import argparse
import functools
import sys

from tools.applications.addresses import ADDRESS_CHECKS, check_addresses
from tools.applications.catalogue import APPLICATIONS
from tools.applications.life import live
from tools.lab.cluster import three_hosts
from tools.lab.ending import until_signal


def main() -> int:
    """Run the named applications, by default all."""
    known = [*ADDRESS_CHECKS, *APPLICATIONS]
    parser = argparse.ArgumentParser(prog="scripts/soak applications", description=__doc__)
    parser.add_argument("names", metavar="NAME", nargs="*", help=", ".join(known))
    parser.add_argument("--engines", default="newest,20.10", help="the hosts take these in turn")
    options = parser.parse_args()
    if unknown := sorted(set(options.names) - set(known)):
        parser.error(f"{unknown[0]}: no such application; there are: {', '.join(known)}")
    names = dict.fromkeys(options.names or known)
    with_addresses = [name for name in names if name in ADDRESS_CHECKS]
    with_data = [name for name in names if name in APPLICATIONS]
    report = functools.partial(print, flush=True)
    with three_hosts("apps", "10.84.19.0/24", options.engines) as cluster:
        cluster.restore()
        try:
            failed = check_addresses(cluster, with_addresses, report)
            if with_data:
                live(cluster, [APPLICATIONS[name] for name in with_data], report)
                print(f"the cluster has lost no write of {', '.join(with_data)}")
        except AssertionError as error:
            print(f"failed: {error}")
            for service in sorted(cluster.service_names()):
                print(cluster.stack("service", "ps", service, code=None).stdout)
            return 1
    if failed:
        print(f"failed: {', '.join(failed)}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(until_signal(main))
