"""The command `scripts/lab`: a lab of several hosts, from a shell."""

import argparse
import os
import shlex
import signal
import sys
import time
from collections.abc import Callable, Sequence

from tools.lab.docker_release import VARIABLE
from tools.lab.engine import image_archive
from tools.lab.host import (
    ROOT,
    Host,
    LabError,
    environment,
    in_parallel,
    missing_requirement,
)
from tools.lab.lab import SUBNET, Lab
from tools.lab.real_server import RealServer
from tools.lab.shell import (
    argv_in_shell,
    client_variables,
    require_outside_shell,
    shell_environment,
)
from tools.lab.ssh_hosts import SYSTEMS, SshHosts


def main(arguments: Sequence[str] | None = None) -> int:
    """Carry out `scripts/lab …`."""
    options = command_line().parse_args(arguments)
    try:
        require_outside_shell()
        lab = Lab(options.name, subnet=options.subnet, engine=options.engine)
        result = options.do(lab, options)
        return int(result or 0)
    except LabError as error:
        print(f"lab: {error}", file=sys.stderr)
        return 1


def command_line() -> argparse.ArgumentParser:
    """The options and commands of `scripts/lab`."""
    parser = argparse.ArgumentParser(
        prog="scripts/lab",
        description="Several hosts on one machine, with a real Docker Engine in each.",
        epilog="HOST is h1, h2, … or just the number. The state is kept in .lab, or in $STACKYARD_LAB.",
    )
    parser.add_argument("--name", default="", help="another lab than the main one")
    parser.add_argument("--subnet", help=f"IPv4 network of the hosts (default {SUBNET})")
    parser.add_argument(
        "--engine",
        metavar="RELEASE,…",
        help="Docker releases that up gives the hosts in turn, as 28 or newest,20.10, or the one that"
        " start changes a host to; fetched if it is not installed. From 28 on with the containerd image"
        f" store. Default: hosts keep theirs, new ones get ${VARIABLE}, else this machine's",
    )
    commands = parser.add_subparsers(required=True, metavar="COMMAND")

    def add(
        name: str, do: Callable[[Lab, argparse.Namespace], object], text: str
    ) -> argparse.ArgumentParser:
        command = commands.add_parser(name, help=text, description=text)
        command.set_defaults(do=do)
        return command

    up = add("up", do_up, "bring up N hosts with their engines")
    up.add_argument("count", type=int, metavar="N")
    up.add_argument("--stackd", action="store_true", help="start stackd in each host as well")
    up.add_argument(
        "--ssh",
        action="store_true",
        help="hosts with systemd and sshd only, for 'stack node add'; see the command laptop",
    )
    up.add_argument(
        "--system",
        choices=SYSTEMS,
        default="",
        help="like --ssh, with a fresh installation of this system in place of the machine's",
    )
    up.add_argument("--images", default="hello", help="sets of images to load: hello,guestbook")
    up.add_argument(
        "--families",
        nargs="+",
        choices=("both", "ipv4", "ipv6"),
        default=(),
        help="the addresses that the hosts get, in turn (default both)",
    )
    server = add("server", do_server, "boot a host with Debian 13's own kernel, in an emulator")
    server.add_argument("host", metavar="HOST")
    add("down", lambda lab, _: lab.down(), "remove hosts, processes, namespaces and data")
    add("status", do_status, "show hosts and what runs in them")
    add("check", do_check, "say whether this machine can have a lab")
    inside = add("exec", do_exec, "run a command inside a host, in / and without DOCKER_HOST")
    inside.add_argument("host", metavar="HOST")
    inside.add_argument("command", metavar="CMD", nargs=argparse.REMAINDER)
    laptop = add("laptop", do_laptop, "run a command where 'ssh root@h1' reaches hosts of up --ssh")
    laptop.add_argument("command", metavar="CMD", nargs=argparse.REMAINDER)
    shell = add("shell", do_shell, "run a shell or a command for a host, without a route out")
    shell.add_argument("host", metavar="HOST", help="the host that stack and docker talk to")
    shell.add_argument("command", metavar="CMD", nargs=argparse.REMAINDER)
    env = add("env", do_env, "print the variables of shell; with them alone, packets leave the lab")
    env.add_argument("host", metavar="HOST")
    port = add("open", do_open, "open a port of a host to this machine, and print where")
    port.add_argument("host", metavar="HOST")
    port.add_argument("port", metavar="PORT", type=int)
    for verb, does in (
        ("start", "start"),
        ("stop", "send SIGTERM to"),
        ("kill", "send SIGKILL to"),
    ):
        command = add(verb, do_service, f"{does} the engine, stackd or stack-netd of hosts")
        command.set_defaults(verb=verb)
        command.add_argument("--netd", action="store_true", help="stack-netd instead of the engine")
        command.add_argument("--stackd", action="store_true", help="stackd instead of the engine")
        command.add_argument("hosts", metavar="HOST", nargs="+")
    for verb in ("poweroff", "poweron"):
        command = add(verb, do_power, f"{verb} hosts")
        command.set_defaults(verb=verb)
        command.add_argument("hosts", metavar="HOST", nargs="+")
    link = add("link", lambda lab, o: lab.link(o.host, o.state), "cut or restore a host's cable")
    link.add_argument("host", metavar="HOST")
    link.add_argument("state", choices=("up", "down"))
    load = add("load", do_load, "load sets of images into all engines: hello, guestbook")
    load.add_argument("sets", metavar="SET", nargs="+")
    swarm = add(
        "swarm", lambda lab, o: lab.swarm(o.managers), "make a real Docker Swarm of the engines"
    )
    swarm.add_argument("managers", type=int, metavar="MANAGERS")
    add("unswarm", lambda lab, _: lab.unswarm(), "take the engines out of their Docker Swarm")
    add("sockets", do_sockets, "print the engines' sockets, one a line")
    add("cpu", do_cpu, "print the CPU seconds each host has used")
    return parser


def do_up(lab: Lab, options: argparse.Namespace) -> None:
    """Bring hosts up and say where they are."""
    if options.count < 1:
        raise LabError(f"up {options.count}: want at least 1 host")
    began = time.monotonic()
    images = [name for name in options.images.split(",") if name]
    if options.ssh or options.system:
        SshHosts(lab, system=options.system).up(options.count)
    else:
        lab.up(options.count, stackd=options.stackd, images=images, families=options.families)
    print(f"{options.count} hosts are up in {lab.state} after {time.monotonic() - began:.1f} s")


def do_server(lab: Lab, options: argparse.Namespace) -> None:
    """Boot a real server beside the lab's other hosts."""
    if reason := missing_requirement():
        raise LabError(reason)
    began = time.monotonic()
    server = RealServer(SshHosts(lab), options.host)
    server.create()
    server.boot()
    print(f"{server.host.name} is up after {time.monotonic() - began:.0f} s")


def do_status(lab: Lab, options: argparse.Namespace) -> None:
    """Print a table of the hosts."""
    rows = lab.status()
    if not rows:
        print(f"no lab is up in {lab.state}")
        return
    widths = {key: max(len(key), *(len(row[key]) for row in rows)) for key in rows[0]}
    for line in ({key: key for key in widths}, *rows):
        print("  ".join(line[key].ljust(width) for key, width in widths.items()).rstrip())
    print(
        "These addresses exist among the hosts only; scripts/lab open HOST PORT makes one for here."
    )


def do_check(lab: Lab, options: argparse.Namespace) -> int:
    """Exit code 0 if a lab can be brought up here, else 1 and the reason."""
    reason = missing_requirement()
    if reason:
        print(f"lab: {reason}", file=sys.stderr)
    return 1 if reason else 0


def do_exec(lab: Lab, options: argparse.Namespace) -> None:
    """Become the command inside the host."""
    hosts = SshHosts(lab)
    server = RealServer(hosts, options.host)
    words = options.command or ["bash"]
    if server.exists:
        command = server.argv_in(*words)
    elif hosts.has(options.host):
        command = hosts.argv_in(options.host, *words)
    else:
        command = lab.argv_in(options.host, *words)
    os.execvpe(command[0], command, environment())


def do_laptop(lab: Lab, options: argparse.Namespace) -> None:
    """Become the command on the laptop."""
    command = SshHosts(lab).argv_on_laptop(*(options.command or ["bash"]))
    os.execvpe(command[0], command, environment())


def do_shell(lab: Lab, options: argparse.Namespace) -> None:
    """Become the command in the lab's shell; by default bash, with the lab's prompt and PATH."""
    command = argv_in_shell(lab, *(options.command or ["bash", "--norc"]))
    os.execvpe(command[0], command, shell_environment(lab.host(options.host)))


def do_open(lab: Lab, options: argparse.Namespace) -> None:
    """Print a URL that leads from this machine to a port of a host."""
    print(lab.open_port(options.host, options.port))


def do_env(lab: Lab, options: argparse.Namespace) -> None:
    """Print shell assignments that point clients at a host: at stackd if it was started there."""
    for name, value in client_variables(lab.host(options.host)).items():
        print(f"export {name}={shlex.quote(value)}")
    print(f"export PATH={shlex.quote(str(ROOT / '.venv/bin'))}:$PATH")


def do_service(lab: Lab, options: argparse.Namespace) -> None:
    """Start, stop or kill engines or stackds."""
    sig = signal.SIGTERM if options.verb == "stop" else signal.SIGKILL
    for host in options.hosts:
        if options.verb == "start":
            if options.stackd or options.netd:
                (lab.start_stackd if options.stackd else lab.start_netd)(host)
            else:
                lab.start_engine(host, release=options.engine)
        else:
            kill = lab.kill_netd if options.netd else lab.kill_engine
            (lab.kill_stackd if options.stackd else kill)(host, sig)


def do_power(lab: Lab, options: argparse.Namespace) -> None:
    """Power hosts off or on."""
    for host in options.hosts:
        server = RealServer(SshHosts(lab), host)
        if options.verb == "poweroff":
            lab.poweroff(host)
        elif server.exists:
            server.boot()
        else:
            lab.poweron(host)


def do_load(lab: Lab, options: argparse.Namespace) -> None:
    """Load images into all engines."""
    archives = [image_archive(name) for name in options.sets]

    def into(host: Host) -> None:
        for archive in archives:
            lab.load_images(host.index, archive)

    in_parallel(into, lab.hosts())


def do_sockets(lab: Lab, options: argparse.Namespace) -> None:
    """Print the engines' sockets."""
    for host in lab.hosts():
        print(host.engine_socket)


def do_cpu(lab: Lab, options: argparse.Namespace) -> None:
    """Print the CPU seconds of each host."""
    for host in lab.hosts():
        print(f"{host.name} {lab.cpu_seconds(host.index):.2f}")


if __name__ == "__main__":
    sys.exit(main())
