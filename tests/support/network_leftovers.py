"""Finds what the hosts of a cluster still have of removed networks."""

from tools.lab.cluster import HOSTS, Cluster

IN_KERNEL = """
ls /run/netns 2>/dev/null | grep ^stknet
ip -brief link | grep -E '^(sk|stk)'
nft list tables | grep 'table ip stackyard'  # every member has the one of inet
true
"""


def leftovers(cluster: Cluster) -> list[str]:
    """What hosts still have of networks: in the engine, in stack-netd, and in the kernel."""
    found: list[str] = []
    for host in HOSTS:
        networks = cluster.lab.engine(host, "GET", "/networks")
        of_engine = [n["Name"] for n in networks if n["Driver"] == "stackyard"]
        viewed = [n["name"] for n in cluster.lab.netd(host, "GET", "/view").get("networks", ())]
        made = [
            (n["name"], n["endpoints"])
            for n in cluster.lab.netd(host, "GET", "/status")["networks"]
        ]
        in_kernel = cluster.lab.enter(host, "sh", "-c", IN_KERNEL).stdout.splitlines()
        left = [*of_engine, *viewed, *made, *in_kernel]
        found += [f"h{host}: {what}" for what in left]
    return found
