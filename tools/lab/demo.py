"""The command `scripts/demo`: a cluster in the lab, with a web server or a tour of three scenes."""

import json
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, build_opener

from tools.lab.host import ROOT, LabError, home_cgroup, kill, remember, running
from tools.lab.lab import Lab
from tools.lab.shell import argv_in_shell, require_outside_shell, shell_environment

ENVIRONMENT = ROOT / ".venv"
HOSTS = 3
STACK = "hello"
FILE = f"compose_examples/{STACK}/docker-compose.yml"
PORT = 8080
SHOP = ROOT / "compose_examples/shop"
SHOP_PORT = 8090
DEPLOY = ("deploy", "--resolve-image", "never")  # the lab has no registry to ask for digests
ROLLED_BACK = 3  # an exit code of `stack deploy`


class DemoError(Exception):
    """A step failed; one line says which and why."""


def main() -> int:
    """Run the demo; the exit code says whether every step worked."""
    try:
        require_outside_shell()
        lab = Lab()
        if sys.argv[1:] == ["--down"]:
            lab.down()
            say("hosts, containers and data are gone; .venv and .lab/images stay")
        elif sys.argv[1:] == ["--tour"]:
            tour(lab)
        else:
            show(lab)
    except (DemoError, LabError, OSError) as error:
        print(f"demo: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("demo: interrupted; scripts/demo --down removes the hosts", file=sys.stderr)
        return 130
    return 0


def show(lab: Lab) -> None:
    """All steps in order; each finds what an earlier run has done already."""
    say(f"{HOSTS} hosts with an engine and stackd each, in {lab.state}")
    lab.up(HOSTS, stackd=True)
    form_cluster(lab)
    say(f"deploy {FILE}")
    stack(lab, *DEPLOY, "-c", FILE, STACK)
    say("ask the container behind each host's port")
    answers = {url: answer_of(url) for url in (lab.open_port(i, PORT) for i in range(1, HOSTS + 1))}
    stack(lab, "ps", STACK)
    say("what to try next")
    print(NEXT.format(engine=lab.host(2).engine_socket, stack=STACK))
    say(f"the example from this machine; {lab.host(1).address} and the like exist in the lab only")
    for i, (url, answer) in enumerate(answers.items(), 1):
        print(f"   h{i}: {url}  {answer}")
    show_dashboard(lab)
    say("next, see a rolling update, a rollback, and a database that survives its host")
    print("   sudo scripts/demo --tour")


def tour(lab: Lab) -> None:
    """Deploy the shop and play three scenes, each of which checks what it claims."""
    say(f"{HOSTS} hosts with Docker, stackd and a PostgreSQL image each, in {lab.state}")
    lab.up(HOSTS, stackd=True, images=("guestbook",))
    form_cluster(lab)
    say(f"deploy {SHOP.relative_to(ROOT)}: three web servers and PostgreSQL")
    stack(lab, *DEPLOY, directory=SHOP, release=1)
    url = lab.open_port(1, SHOP_PORT)
    print(f"   {url} says: {answer_of(url)}")

    say("scene 1 of 3: a rolling update, while a client keeps sending requests")
    with steady_requests(url):
        stack(lab, *DEPLOY, directory=SHOP, release=2)
    expect(url, "release 2,")

    say("scene 2 of 3: release 3 crashes, and is rolled back automatically")
    files = ("-c", "docker-compose.yml", "-c", "broken.yml")
    with steady_requests(url):
        stack(lab, *DEPLOY, *files, directory=SHOP, exit_code=ROLLED_BACK)
    expect(url, "release 2,")

    say("scene 3 of 3: the database's host dies, and the database is restored from a backup")
    lose_database(lab, url)
    show_dashboard(lab)
    say("to use the cluster yourself, open a shell from which nothing leaves the lab")
    print("   sudo scripts/lab shell h1")
    print("   stack ps shop")
    say("the shop keeps running until you run sudo scripts/demo --down")


def lose_database(lab: Lab, url: str) -> None:
    """Place orders, back them up, cut the power of the database's host, and restore them."""
    for _ in range(5):
        before = request(url, body=b"")
    print(f"   after five new orders, {url} says: {before}")
    say("the database is backed up every five minutes; the tour does not wait for the next time")
    stack(lab, "backup", "run", "shop_data")
    service = lab.stackd(1, "GET", "/services/shop_db")["ID"]
    [node] = {
        task["NodeID"]
        for task in lab.stackd(1, "GET", "/tasks")
        if task["ServiceID"] == service and task["DesiredState"] == "running"
    }
    host = lab.stackd(1, "GET", f"/nodes/{node}")["Description"]["Hostname"]
    print(f"   $ scripts/lab poweroff {host}", flush=True)
    lab.poweroff(host)
    wait_for(f"the manager to notice that {host} is down", lambda: node not in ready_nodes(lab))
    stack(lab, "node", "ls")
    wait_for("the next step", lambda: any(map(has_offer, lab.stackd(1, "GET", "/tasks"))))
    arguments = stack(lab, "status", "shop").split("`stack backup restore ")[1].partition("`")[0]
    stack(lab, "backup", "restore", *arguments.split())
    expect(url, before)
    say("all orders are back; any placed after the last backup would have been lost")
    print(f"   $ scripts/lab poweron {host}", flush=True)
    lab.poweron(host)
    wait_for(f"{host} to return", lambda: node in ready_nodes(lab))


def has_offer(task: dict[str, Any]) -> bool:
    """Whether a task waits for a lost volume, and names the command that restores it."""
    return bool(task["Status"].get("Reason") == "data-restorable")


@contextmanager
def steady_requests(url: str) -> Iterator[None]:
    """Send requests without retries while the context lasts; a failed one ends the demo."""
    done = threading.Event()
    responses: Counter[str] = Counter()
    failures: list[Exception] = []

    def send() -> None:
        while not done.wait(0.1):
            try:
                responses[request(url).partition(",")[0]] += 1
            except (OSError, HTTPException) as error:
                failures.append(error)

    with ThreadPoolExecutor() as pool:
        client = pool.submit(send)
        try:
            yield
        finally:
            done.set()
        client.result()
    served = ", ".join(f"{count} served by {release}" for release, count in responses.items())
    say(f"{responses.total() + len(failures)} requests: {served}, {len(failures)} failed")
    if failures:
        raise DemoError(f"a request to {url} failed: {failures[0]}")


def expect(url: str, start: str) -> None:
    """Show the shop's response, which must begin with `start`."""
    answer = answer_of(url)
    print(f"   {url} says: {answer}", flush=True)
    if not answer.startswith(start):
        raise DemoError(f"expected {start!r} from {url}")


def show_dashboard(lab: Lab) -> None:
    """Print a link to the dashboard."""
    say("the dashboard; its link works once, and scripts/demo prints a new one")
    print("   h1$ stack dashboard")
    print(f"   {open_dashboard(lab)}")


def open_dashboard(lab: Lab) -> str:
    """Serve the dashboard on this machine until h1 is switched off, and return its address."""
    host = lab.host(1)
    if earlier := running(host, "dashboard"):
        kill(earlier, signal.SIGTERM)
    inside = ("sh", "-c", 'echo 0 >"$0/cgroup.procs" && exec "$@"', home_cgroup(host))
    command = (ENVIRONMENT / "bin/stack", "-H", f"unix://{host.stackd_socket}", "dashboard")
    with host.log("dashboard").open("w") as log:
        process = subprocess.Popen(
            [*inside, *command, "--no-browser"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            text=True,
            start_new_session=True,
        )
    assert process.stdout is not None
    address = process.stdout.readline().strip()
    if not address:
        raise DemoError(f"stack dashboard has ended: {host.log('dashboard').read_text().strip()}")
    remember(host, "dashboard", process.pid)
    return address


def form_cluster(lab: Lab) -> None:
    """One manager, h1; the others are workers."""
    if membership(lab, 1) == "inactive":
        say("h1 starts a cluster")
        stack(lab, "cluster", "init", "--advertise-addr", lab.host(1).address, quiet=True)
    else:
        say("h1 is in a cluster already")
    for i in range(2, HOSTS + 1):
        if membership(lab, i) == "inactive":
            say(f"h{i} joins as a worker")
            token = stack(lab, "cluster", "token", "worker", "-q", quiet=True).strip()
            address = f"{lab.host(1).address}:2377"
            stack(lab, "cluster", "join", "--token", token, address, host=i, hide=token)
        else:
            say(f"h{i} is in a cluster already")
    wait_for("all nodes to be ready", lambda: len(ready_nodes(lab)) >= HOSTS)
    stack(lab, "node", "ls")


def membership(lab: Lab, host: int) -> str:
    """What a host says of itself: "inactive", or "active"; other states need a person."""
    state = "pending"

    def settled() -> bool:
        nonlocal state
        state = str(lab.stackd(host, "GET", "/info")["Swarm"]["LocalNodeState"])
        return state != "pending"

    wait_for(f"h{host} to know whether it is in a cluster", settled)
    if state not in {"active", "inactive"}:
        raise DemoError(f"h{host}'s cluster state is {state!r}; scripts/demo --down starts afresh")
    return state


def ready_nodes(lab: Lab) -> list[str]:
    """IDs of the nodes the manager hears from."""
    nodes = lab.stackd(1, "GET", "/nodes")
    return [node["ID"] for node in nodes if node["Status"]["State"] == "ready"]


def answer_of(url: str) -> str:
    """What the web server on a host's port says, asked from this machine as a browser does."""
    answer = ""

    def answered() -> bool:
        nonlocal answer
        answer = request(url)
        return True

    wait_for(f"an answer from {url}", answered, pause_s=0.5)
    return answer


def request(url: str, body: bytes | None = None) -> str:
    """Send a GET request, or a POST request with a body, and return the response's text."""
    opener = build_opener(ProxyHandler({}))  # the environment's proxy knows another loopback
    with opener.open(url, body, timeout=10) as response:
        return str(response.read().decode().strip())


def wait_for(
    what: str, condition: Callable[[], bool], timeout_s: float = 60, pause_s: float = 0.1
) -> None:
    """Look again and again until a condition holds; a server may not be there yet."""
    deadline = time.monotonic() + timeout_s
    reason = ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (OSError, LabError, json.JSONDecodeError) as error:
            reason = f": {error}"
        time.sleep(pause_s)
    raise DemoError(f"waited {timeout_s:.0f} s for {what}{reason}")


def stack(
    lab: Lab,
    *arguments: str,
    host: int = 1,
    quiet: bool = False,
    hide: str = "",
    directory: Path = ROOT,
    release: int | None = None,
    exit_code: int = 0,
) -> str:
    """Run `stack` in the lab's shell against a host, showing what is typed and what it says.

    With `quiet` its output is only returned; `hide` is a secret that is not shown. `release` sets
    the shop's variable RELEASE. The command must end with `exit_code`.
    """
    variables = [f"RELEASE={release}"] if release else []
    shown = " ".join("…" if a == hide else a for a in (*variables, "stack", *arguments))
    print(f"   h{host}$ {shown}", flush=True)
    target = f"unix://{lab.host(host).stackd_socket}"
    command = ("env", *variables, str(ENVIRONMENT / "bin/stack"), "-H", target, *arguments)
    lines = []
    with subprocess.Popen(
        argv_in_shell(lab, *command),
        env=shell_environment(lab.host(host)),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        cwd=directory,
    ) as process:
        assert process.stdout is not None
        for line in process.stdout:
            lines.append(line.rstrip())
            if not quiet:
                print(f"   {lines[-1]}", flush=True)
    if process.returncode != exit_code:
        said = " | ".join(lines[-3:]) or "no output"
        raise DemoError(f"{shown} ended with {process.returncode}: {said}")
    return "\n".join(lines)


def say(text: str) -> None:
    """One line for each step."""
    print(f"== {text}", flush=True)


NEXT = """\
   sudo scripts/lab shell h1                 a shell from which nothing leaves the lab; in it,
                                             stack and docker talk to the manager on h1
     stack ps {stack}; docker service ls; docker node ls
     docker -H unix://{engine} ps
                                             the containers of h2; rm -f one and see it replaced
     stack service scale {stack}_web=2         one replica less
     exit                                    back to this machine, for the commands below
   sudo scripts/lab kill --stackd h1         kill -9 the manager; 'start' in place of 'kill' undoes it
   sudo scripts/lab poweroff h3              a host dies; sudo scripts/lab poweron h3
   less compose_examples/guestbook/README.md an application of four services
   sudo scripts/demo --down                  remove everything"""


if __name__ == "__main__":
    sys.exit(main())
