"""A server that listens on its host name, and ways to ask it from other containers."""

from tools.support.small_image import SMALL

# It listens only on the first address of its host name, and answers with that and its client's.
SERVE = """
busybox mkdir -p /tmp/cgi-bin
set -- $$(busybox hostname -i)
echo "#!/bin/sh
echo; echo $$1 \\$$REMOTE_ADDR" >/tmp/cgi-bin/who
busybox chmod +x /tmp/cgi-bin/who
exec busybox httpd -f -p "$$1:80" -h /tmp
"""
WHO = "/cgi-bin/who"


def server(host, deploy=None, **keys):
    placement = {"constraints": [f"node.hostname==h{host}" if host else "node.role==worker"]}
    return {
        "image": SMALL,
        "command": ["sh", "-c", SERVE],
        "stop_signal": "SIGKILL",
        "deploy": {"placement": placement, "restart_policy": {"delay": "0s"}, **(deploy or {})},
        **keys,
    }


def shell(cluster, container, line):
    return cluster.enter(container, "sh", "-c", line).stdout.split()


def ask(cluster, client, name):
    return shell(cluster, client, f"busybox timeout 3 busybox wget -qO- http://{name}{WHO}")


def look_up(cluster, client, name):
    said = shell(cluster, client, f"busybox ping -c1 -W1 {name} || true")
    return said[2].strip("():")


def interfaces(cluster, container):
    return shell(cluster, container, "busybox ls /sys/class/net | busybox grep eth")
