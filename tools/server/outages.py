"""The steps that reboot the server and cut its power; nobody helps the cluster to come back."""

from typing import Final

from tools.server.networks import traffic
from tools.server.services import containers, start_line, store_word, wait_for_log, wait_for_word
from tools.server.site import PEER, SERVER, Site, eventually, expect

_SLOW_END_S: Final = 100
"""Longer than the 90 seconds that systemd gives a unit by default."""


def reboot(site: Site) -> None:
    """Reboot the worker; a container gets its grace period, and the leader awaits no restart."""
    word = store_word(site, SERVER)
    site.in_container(SERVER, "shop_mailer", f"echo {_SLOW_END_S} >/pause")
    new_lines = "journalctl -u stackd -o cat --cursor-file /run/read-so-far"
    site.hosts.run(PEER, new_lines)
    site.server.reboot()
    logged = site.hosts.run(PEER, new_lines).splitlines()
    _check_return(site, word)
    wait_for_log(site, f"ended after {_SLOW_END_S} s")
    waits = [line for line in logged if "stackd to start again" in line]
    expect("the leader's waits for a restart of stackd", waits, [])


def power_cut(site: Site) -> None:
    """Cut the manager's power just after it has acknowledged a change; nothing synced is lost."""
    earlier_line = start_line(site)
    site.server.run("sync")  # the engine does not sync its logs
    word = store_word(site, SERVER)
    site.type(f"stack node update --label-add word={word} h2")
    site.lab.poweroff(SERVER)
    site.get(through=PEER, served_by=PEER)
    site.server.boot()
    _check_return(site, word)
    wait_for_log(site, earlier_line)
    expect("the label", site.query("stack node inspect h2")[0]["Spec"]["Labels"]["word"], word)


def _check_return(site: Site, word: str) -> None:
    eventually("the server's page", lambda: site.get(through=PEER, served_by=SERVER))
    wait_for_word(site, SERVER, word)
    wait_for_log(site, start_line(site))
    traffic(site)
    containers(site)
    expect("failed units", site.server.run("systemctl --failed --no-legend"), "")
