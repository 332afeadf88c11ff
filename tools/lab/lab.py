"""A lab: several hosts on one machine, each with a real Docker Engine and, if wanted, stackd.

A host is a set of namespaces (network, mount, PID, UTS, IPC) kept by its process 1. So each host has
its own addresses, firewall, /run, /etc, hostname and process table, and "power off" is one signal.
The hosts hang on a bridge that lives in a network namespace of its own, without an uplink; the
machine's own network takes no part. The API sockets are files below the state directory, so that
programs outside of the lab can use them.

All of a host's processes are members of one control group. It names them exactly, whoever started
them and whatever crashed since; that is how a host is found again, measured and taken down.
"""

import contextlib
import fcntl
import http.client
import ipaddress
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, Self

from stack.engine_api.well_known import ENCRYPT_LABEL
from tools.lab import clock as lab_clock
from tools.lab import disk as lab_disk
from tools.lab.boot import boot
from tools.lab.docker_release import engine_command, fetch_client, releases, search_path
from tools.lab.engine import call, image_archive, load_images
from tools.lab.host import (
    CGROUPS,
    NETNS,
    ROOT,
    Families,
    Host,
    LabError,
    Service,
    cpu_seconds,
    end,
    environment,
    home_cgroup,
    in_parallel,
    inner_pid,
    kill,
    lab_label,
    limited_memory,
    members,
    missing_requirement,
    remember,
    remove_cgroups,
    remove_namespace,
    run,
    running,
    tail,
)
from tools.lab.image_store import give_images
from tools.lab.switch import SUBNET6, Switch
from tools.lab.warm_start import WarmStarts

SUBNET = "198.18.77.0/24"
"""Of the range for measurements between machines (RFC 2544): outside of the lab it is unused."""

MAX_SOCKET_PATH_BYTES = 107  # sockaddr_un holds 108 with the closing zero
RELAY = ROOT / "tools/lab/relay.py"
START_LIMIT_S = 180  # generous: a machine may have a load of 60 while labs come up

PLAIN_SPEC = {"Labels": {ENCRYPT_LABEL: "false"}}
"""The settings of a lab's clusters, which are those of `--no-encrypt`.

Without the kernel's WireGuard, `wireguard-go` would take the time and memory that are measured.
"""


class Lab:
    """Hosts h1..hN with the addresses .1 to .N of a subnet, and ::1 to ::N of `SUBNET6`.

    `checkout` is where the stackd comes from that it starts: another one is there to compare with.
    `warm_starts` starts the daemons of this checkout if it is given; else their commands do.

    Several labs can be up at once: each has a name, and the labels of its namespaces come from the
    path of its state directory. Use it as a context manager to have it taken down at the end.
    """

    def __init__(
        self,
        name: str = "",
        *,
        state: Path | None = None,
        subnet: str | None = None,
        engine: str | None = None,
    ) -> None:
        """Take hold of a lab, which may be up already.

        Args:
            name: "" for the checkout's main lab; others live in a directory of that name beneath it.
            state: where the main lab lives; default $STACKYARD_LAB, else .lab in the checkout.
            subnet: IPv4 network of the hosts; default that of the running lab, else `SUBNET`.
                Labs do not reach each other, so that several may have the same one.
            engine: releases of Docker that `up` gives the hosts in turn, as "28" or "28,20.10,28".
                Default: hosts keep theirs, and new ones get those of $STACKYARD_LAB_ENGINE, else the
                machine's own.

        Raises:
            LabError: the name or the path cannot be used.
        """
        if name and (
            not re.fullmatch(r"[a-z][a-z0-9-]*", name) or re.fullmatch(r"h\d+|images|tools", name)
        ):
            raise LabError(
                f"lab name {name!r}: want letters, digits and '-', not h1, h2, …, images or tools"
            )
        self.checkout = ROOT
        self.warm_starts: WarmStarts | None = None
        main = state or Path(os.environ.get("STACKYARD_LAB") or ROOT / ".lab")
        self.name = name
        self.swarm_pulls = False  # whether Docker Swarm pulls images; set it before `up`
        self._releases = releases(engine)
        self._changes_releases = engine is not None
        self.state = (main / name).resolve()
        if self.state.is_relative_to("/run"):
            raise LabError(
                f"{self.state}: the hosts have a /run of their own; set STACKYARD_LAB elsewhere"
            )
        self.label = lab_label(self.state)
        self._record = self.state / "lab.json"
        if subnet is None:
            subnet = (
                json.loads(self._record.read_text())["subnet"] if self._record.exists() else SUBNET
            )
        self.subnet = ipaddress.IPv4Network(subnet)
        self.switch = Switch(f"{self.label}-switch", self.subnet)
        self._refuse_long_paths()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.down()

    def host(self, which: int | str) -> Host:
        """The host of an index from 1, or of a name like "h1"."""
        digits = re.fullmatch(r"h?(\d+)", str(which))
        if not digits or not 1 <= int(digits[1]) <= self.subnet.num_addresses - 3:
            raise LabError(f"{which}: no host; hosts are h1, h2, …")
        index = int(digits[1])
        name = f"h{index}"
        addresses = str(self.subnet[index]), str(SUBNET6[index])
        return Host(index, *addresses, self.state / name, f"{self.label}-{name}")

    def hosts(self) -> list[Host]:
        """The hosts of this lab in order, powered off ones too."""
        indexes = {int(p.name[1:]) for p in self.state.glob("h*") if re.fullmatch(r"h\d+", p.name)}
        return [self.host(i) for i in sorted(indexes)]

    # ---- the whole lab

    def up(
        self,
        count: int,
        *,
        stackd: bool = False,
        images: Sequence[str] = ("hello",),
        families: Sequence[Families] = (),
    ) -> None:
        """Bring hosts h1..h`count` up with their engines; what is up already stays as it is.

        Args:
            count: number of hosts, at least 1.
            stackd: start stackd in each as well.
            images: sets of images (see scripts/build-test-image) that each engine shall have.
            families: given to the hosts in turn; default: hosts keep theirs, new ones have both.

        Raises:
            LabError: something cannot work here, or did not come up; `down` removes the rest.
        """
        if reason := missing_requirement():
            raise LabError(reason)
        hosts = [self.host(i) for i in range(1, count + 1)]
        archives = [image_archive(name) for name in images]
        fetch_client()
        self.state.mkdir(parents=True, exist_ok=True)
        with self._locked():
            self._record.write_text(json.dumps({"subnet": str(self.subnet)}))
            self.switch.up()

            def bring_up(host: Host) -> None:
                if images and not host.directory.exists():
                    give_images(host, self._turn(host))
                if families:
                    self.set_families(host.index, families[(host.index - 1) % len(families)])
                self.poweron(host.index)
                if self._changes_releases:
                    self.start_engine(host.index, release=self._turn(host))
                for archive in archives:
                    self.load_images(host.index, archive)
                if stackd:
                    self.start_stackd(host.index)

            in_parallel(bring_up, hosts)

    def down(self) -> None:
        """Remove hosts, processes, namespaces, control groups and data, whatever is left of them."""
        if os.geteuid() != 0:
            raise LabError("needs root")
        if not self.state.exists() and not self._leftovers() and not self._namespaces():
            return
        self.state.mkdir(parents=True, exist_ok=True)
        with self._locked():
            hosts = {h.index: h for h in (*self.hosts(), *self._leftovers())}
            in_parallel(lambda host: self.poweroff(host.index), hosts.values())
            for host in hosts.values():
                remove_cgroups(host)
                shutil.rmtree(host.directory, ignore_errors=not host.directory.exists())
            self.switch.down()
            for name in self._namespaces():  # as of a client whose run was killed
                remove_namespace(name)
            self._record.unlink(missing_ok=True)
        (self.state / "lock").unlink(missing_ok=True)
        with contextlib.suppress(OSError):  # images may stay, and other labs
            self.state.rmdir()

    def status(self) -> list[dict[str, str]]:
        """One row a host: its name, address, and what runs in it."""

        def of(host: Host, what: str) -> str:
            return "up" if running(host, what) else "-"

        return [
            {
                "HOST": host.name,
                "ADDRESS": "-" if host.families == "ipv6" else host.address4,
                "IPV6": "-" if host.families == "ipv4" else host.address6,
                "DOCKER": self.release(host.index),
                "POWER": "up" if running(host, "qemu") else of(host, "init"),
                "NETD": of(host, "netd"),
                "ENGINE": of(host, "engine"),
                "STACKD": of(host, "stackd"),
                "DIRECTORY": str(host.directory),
            }
            for host in self.hosts()
        ]

    # ---- one host

    def poweron(self, which: int | str) -> None:
        """Give a host power and cable, start its engine, and stackd if it had been started before.

        Its disk (the state directory) is as it was, and so are its ports that were opened to the machine;
        process IDs, /run, /etc and firewall are new.
        """
        had_stackd = self.host(which).pid_file("stackd").exists()
        self.boot(which)
        self.start_netd(which)  # the engine looks for its network driver
        self.start_engine(which)
        if had_stackd:
            self.start_stackd(which)
        for place in self.host(which).directory.glob("port-*"):
            if not place.suffix:
                self.open_port(which, int(place.name.removeprefix("port-")))

    def boot(self, which: int | str) -> None:
        """Give a host power and cable and start nothing in it; nothing happens where it has them."""
        host = self.host(which)
        host.directory.mkdir(parents=True, exist_ok=True)
        if not running(host, "init"):
            self.switch.plug_in(host)
            is_ipv6 = host.families == "ipv6"
            boot(
                host, self.hosts(), self.switch.name_server6 if is_ipv6 else self.switch.name_server
            )

    def set_families(self, which: int | str, families: Families) -> None:
        """Give a host's link IPv4, IPv6 or both, at once; its files in /etc follow when it boots."""
        host = self.host(which)
        host.directory.mkdir(parents=True, exist_ok=True)
        (host.directory / "families").write_text(families)
        if running(host, "init"):
            self.switch.give_addresses(host)

    def poweroff(self, which: int | str) -> None:
        """Cut a host's power: all processes stop at once, and no connection is closed."""
        host = self.host(which)
        if (NETNS / host.label).exists() and self.switch.exists:
            # Without the cable no farewell of a dying socket gets out, as with a real power cut.
            self.switch.set_link(host, "down", check=False)
        if pid := running(host, "init"):
            kill(pid, signal.SIGKILL)
        # The kernel ends all processes of process 1's namespace; the rest is for what never joined it.
        deadline = time.monotonic() + 120
        # Process 1 leaves the control group at once and ends when it has seen the others end.
        while members(host) or running(host, "init"):
            pids = members(host)
            for pid in pids:
                kill(pid, signal.SIGKILL)
            with contextlib.suppress(OSError):  # with cgroup v1, paused containers do not die
                for state in (CGROUPS / "freezer" / host.label).glob("**/freezer.state"):
                    state.write_text("THAWED")
            if time.monotonic() > deadline:
                raise LabError(f"{host.name}: processes {pids or 'of before'} do not end")
            time.sleep(0.01)
        host.netd_mark.unlink(missing_ok=True)  # a real host has it in /run
        self.switch.unplug(host)
        lab_disk.wait_until_released(host)

    def crash(self, which: int | str) -> None:
        """As `poweroff` for a host with a disk of its own, which loses what was not synced."""
        host = self.host(which)
        self.link(which, "down")  # nobody outside learns of the errors of the last moment
        lab_disk.drop_unsynced(host)
        self.poweroff(which)

    def link(self, which: int | str, state: Literal["up", "down"]) -> None:
        """Pull a host's network cable out of the switch, or plug it in again."""
        if state not in {"up", "down"}:
            raise LabError(f"link {state}: want up or down")
        self.switch.set_link(self.host(which), state)

    def argv_in(self, which: int | str, *command: str) -> list[str]:
        """The command line that runs `command` inside a host."""
        host = self.host(which)
        pid = running(host, "init")
        if not pid:
            raise LabError(f"{host.name} is not powered on")
        enter = ["nsenter", "-t", str(pid), "-m", "-u", "-i", "-n", "-p", "--", *command]
        # The command is counted, and ended, with its host.
        return [
            "sh",
            "-c",
            'echo 0 >"$1/cgroup.procs" && shift && exec "$@"',
            "sh",
            str(home_cgroup(host)),
            *enter,
        ]

    def enter(
        self, which: int | str, *command: str, check: bool = True, timeout_s: float | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run a command inside a host and catch what it prints.

        Raises:
            LabError: it ended with an error (unless `check` is off), or the host is off.
        """
        return run(
            *self.argv_in(which, *command), check=check, timeout_s=timeout_s, env=environment()
        )

    def open_port(self, which: int | str, port: int) -> str:
        """Lead a port of the machine's loopback to a host's port, and return the URL of the former.

        The hosts' own addresses exist in the lab only: from the machine, packets to them would leave
        through its default route.
        """
        if not 0 < port < 65536:
            raise LabError(f"port {port}: want 1 to 65535")
        host = self.host(which)
        what = f"port-{port}"
        place = host.directory / what
        self.argv_in(which)  # refuses a host without power
        local = int(place.read_text()) if place.exists() else port
        if not running(host, what):
            script = 'echo 0 >"$1/cgroup.procs"; log=$2; shift 2; setsid "$@" </dev/null >>"$log" 2>&1 & echo $!'
            with _listening(local) as listener:
                local = listener.getsockname()[1]
                to = (str(listener.fileno()), str(port))
                enter = ("nsenter", f"--net={NETNS / host.label}", "--", sys.executable, RELAY, *to)
                done = subprocess.run(
                    ["sh", "-c", script, "sh", home_cgroup(host), host.log("relay"), *enter],
                    pass_fds=[listener.fileno()], stdout=subprocess.PIPE, check=True,
                )  # fmt: skip
            remember(host, what, int(done.stdout))
            place.write_text(str(local))
        return f"http://127.0.0.1:{local}/"

    # ---- a host's own disk and clock

    def give_disk(
        self, which: int | str, size_bytes: int, file_system: lab_disk.FileSystem = "ext4"
    ) -> None:
        """Move the engine's data and the state of stackd to a new disk; XFS can clone files.

        A host that is on is powered off and on for it; one that `up` has yet to make begins with it.
        Only the host sees these files: see `path_in`.
        """
        with self._powered_off(which) as host:
            lab_disk.remove_disk(host)
            lab_disk.make_disk(host, size_bytes, file_system)

    def take_disk(self, which: int | str) -> None:
        """Undo `give_disk`; the files are kept. `down` needs no such step."""
        with self._powered_off(which) as host:
            lab_disk.remove_disk(host)

    def fill_disk(self, which: int | str, leave_bytes: int = 0) -> None:
        """Fill a host's own disk until so much room is left."""
        lab_disk.fill(self.host(which), leave_bytes)

    def fill_inodes(self, which: int | str, leave: int = 0) -> None:
        """Create empty files on a host's own ext4 disk until so many inodes are left."""
        lab_disk.fill_inodes(self.host(which), leave)

    def free_disk(self, which: int | str) -> None:
        """Undo `fill_disk` and `fill_inodes`."""
        lab_disk.free(self.host(which))

    def free_bytes(self, which: int | str) -> int:
        """The room on a host's own disk."""
        return lab_disk.free_bytes(self.host(which))

    def path_in(self, which: int | str, path: Path | str) -> Path:
        """Where the machine finds a file of a host that is on, one on its own disk too."""
        return lab_disk.seen_from_outside(self.host(which), Path(path))

    def give_clock(self, which: int | str) -> None:
        """Give a host's stackd a wall clock for `set_clock`; one that runs is started again."""
        host = self.host(which)
        if lab_clock.has_clock(host):
            return
        host.directory.mkdir(parents=True, exist_ok=True)
        lab_clock.make_clock(host)
        if running(host, "stackd"):
            self.kill_stackd(which, signal.SIGTERM)
            self.start_stackd(which)

    def set_clock(self, which: int | str, offset_s: float) -> None:
        """Let the wall clock of a host's stackd jump to so far ahead of the machine's, or behind."""
        lab_clock.set_offset(self.host(which), offset_s)

    def take_clock(self, which: int | str) -> None:
        """Undo `give_clock`; stackd goes on, with the machine's time."""
        lab_clock.remove_clock(self.host(which))

    @contextlib.contextmanager
    def _powered_off(self, which: int | str) -> Iterator[Host]:
        host = self.host(which)
        was_on = running(host, "init")
        if was_on:
            self.poweroff(which)
        try:
            yield host
        finally:
            if was_on:
                self.poweron(which)

    # ---- what runs in a host

    def start_netd(self, which: int | str, *options: str) -> None:
        """Start a host's network process and wait until it answers; nothing happens where one runs.

        Args:
            which: the host.
            options: more options of stack-netd.
        """
        host = self.host(which)
        command = [
            *(
                str(self.checkout / ".venv/bin/stack-netd"),
                "--state-dir",
                str(host.directory / "netd"),
            ),
            *("--socket", str(host.netd_socket), "--engine", f"unix://{host.engine_socket}"),
            *options,
        ]
        self._start(host, "netd", host.netd_socket, command, {})

    def kill_netd(
        self, which: int | str, sig: int = signal.SIGKILL, *, is_noted: bool = False
    ) -> None:
        """Send a signal to a host's network process and wait for its end; the data plane stays.

        Only with `is_noted` does the doctor tell of it afterwards, as later tests share the host.
        """
        host = self.host(which)
        end(host, "netd", sig)
        if not is_noted:
            host.netd_mark.unlink(missing_ok=True)

    def netd(self, which: int | str, method: str, path: str, body: object = None) -> Any:
        """Call a host's network process; see `call`."""
        return call(self.host(which).netd_socket, method, path, body)

    def release(self, which: int | str) -> str:
        """The release of Docker that a host has: "28", "20.10", or "machine" for that of the machine."""
        host = self.host(which)
        return host.release_file.read_text() if host.release_file.exists() else self._turn(host)

    def start_engine(self, which: int | str, *options: str, release: str | None = None) -> None:
        """Start a host's Docker Engine and wait until it answers; nothing happens where one runs.

        Args:
            which: the host.
            options: more options of dockerd.
            release: of Docker, which the host keeps from now on; default is what it has. An engine of
                another release is stopped first, as in an upgrade or a rollback.
        """
        host = self.host(which)
        wanted = self.release(which) if release is None else release
        path = search_path(wanted)
        if wanted != self.release(which):
            end(host, "engine", signal.SIGTERM)
        host.release_file.write_text(wanted)
        command = engine_command(host, wanted, str(self.subnet), options)
        # Without a registry, an image that is there shall be used under its tag.
        # Engines start their own program for each container, mostly to collect garbage.
        offline = "" if self.swarm_pulls else "1"
        extra = {"DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": offline, "GOGC": "400", "PATH": path}
        self._start(host, "engine", host.engine_socket, ["sh", "-c", command], extra)

    def kill_engine(self, which: int | str, sig: int = signal.SIGKILL) -> None:
        """Send a signal to a host's dockerd and wait for its end; containers outlive a SIGKILL."""
        end(self.host(which), "engine", sig)

    @contextlib.contextmanager
    def live_restore(self, *which: int | str) -> Iterator[None]:
        """Have containers outlive their hosts' engines as long as the context lasts."""
        try:
            for one in which:
                self._set_live_restore(one, "true")
            yield
        finally:
            for one in which:
                self._set_live_restore(one, "false")

    def _set_live_restore(self, which: int | str, wanted: Literal["true", "false"]) -> None:
        self.start_engine(which)
        self.reload_engine(which, {"live-restore": wanted == "true"})
        deadline = time.monotonic() + 60
        while self.engine(which, "GET", "/info")["LiveRestoreEnabled"] != (wanted == "true"):
            if time.monotonic() > deadline:
                raise LabError(f"{which}: the engine does not read its settings")
            time.sleep(0.05)

    def reload_engine(self, which: int | str, settings: Mapping[str, object]) -> None:
        """Have a running engine read these settings instead of those that it has."""
        (self.host(which).directory / "docker/daemon.json").write_text(json.dumps(settings))
        self.enter(which, "sh", "-c", "kill -HUP $(cat /run/docker.pid)")

    def start_stackd(
        self,
        which: int | str,
        *options: str,
        variables: Mapping[str, str] | None = None,
        memory_bytes: int = 0,
    ) -> None:
        """Start a host's stackd and wait until it answers; nothing happens where one runs.

        Args:
            which: the host.
            options: more options of stackd.
            variables: of its environment, beside those that all programs here have.
            memory_bytes: how much memory it may have, 0 for no limit.
        """
        host = self.host(which)
        command = [
            *(
                str(self.checkout / ".venv/bin/stackd"),
                "--state-dir",
                str(host.directory / "stackd"),
            ),
            *(
                "--socket",
                str(host.stackd_socket),
                "--engine",
                f"unix://{host.engine_socket}",
                "--network-socket",
                str(host.netd_socket),
                *options,
            ),
        ]
        if memory_bytes:
            group = str(limited_memory(host, memory_bytes))
            command = ["sh", "-c", 'echo 0 >"$0" && exec "$@"', group, *command]
        extra = {**lab_clock.clock_variables(host), **(variables or {})}
        self._start(host, "stackd", host.stackd_socket, command, extra)

    def kill_stackd(self, which: int | str, sig: int = signal.SIGKILL) -> None:
        """Send a signal to a host's stackd and wait for its end; containers stay."""
        end(self.host(which), "stackd", sig)

    def freeze(self, which: int | str, what: Service = "stackd") -> None:
        """Suspend a host's program: its connections stay open without responses."""
        if pid := running(self.host(which), what):
            kill(pid, signal.SIGSTOP)

    def thaw(self, which: int | str, what: Service = "stackd") -> None:
        """Let a host's program go on where it stood still."""
        if pid := running(self.host(which), what):
            kill(pid, signal.SIGCONT)

    def engine(self, which: int | str, method: str, path: str, body: object = None) -> Any:
        """Call a host's Docker Engine; see `call`."""
        return call(self.host(which).engine_socket, method, path, body)

    def stackd(self, which: int | str, method: str, path: str, body: object = None) -> Any:
        """Call a host's stackd; see `call`."""
        return call(self.host(which).stackd_socket, method, path, body)

    def init_cluster(self, which: int | str) -> None:
        """Make a host the first manager of a cluster with `PLAIN_SPEC`."""
        advertised = self.host(which).address
        request = {"ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": advertised, "Spec": PLAIN_SPEC}
        self.stackd(which, "POST", "/swarm/init", request)

    def load_images(self, which: int | str, archive: Path) -> None:
        """Load an archive of images into a host's engine, unless it has exactly these."""
        load_images(self.host(which), archive)

    def cpu_seconds(self, which: int | str) -> float:
        """CPU seconds a host has used so far: engine, stackd, containers, all that ever ran in it."""
        return cpu_seconds(self.host(which))

    # ---- Docker's own swarm on the same hosts

    def swarm(self, managers: int) -> None:
        """Form a real Docker Swarm of the engines: the first `managers` hosts manage, all work."""
        first, *others = self.hosts()
        port = 2377
        own = {"ListenAddr": f"{first.address}:{port}", "AdvertiseAddr": first.address, "Spec": {}}
        self.engine(first.index, "POST", "/swarm/init", own)
        tokens = self.engine(first.index, "GET", "/swarm")["JoinTokens"]
        for position, host in enumerate(others, 1):
            joining = {
                "ListenAddr": f"{host.address}:{port}",
                "AdvertiseAddr": host.address,
                "RemoteAddrs": [f"{first.address}:{port}"],
                "JoinToken": tokens["Manager" if position < managers else "Worker"],
            }
            self.engine(host.index, "POST", "/swarm/join", joining)

    def unswarm(self) -> None:
        """Take all engines out of their Docker Swarm, the first manager last."""
        for host in reversed(self.hosts()):
            if self.engine(host.index, "GET", "/info")["Swarm"]["LocalNodeState"] != "inactive":
                self.engine(host.index, "POST", "/swarm/leave?force=1")

    # ---- inside

    def _turn(self, host: Host) -> str:
        """The release of Docker that falls to a host when releases are given in turn."""
        return self._releases[(host.index - 1) % len(self._releases)]

    def _refuse_long_paths(self) -> None:
        longest = self.host(min(99, self.subnet.num_addresses - 3)).stackd_socket
        if len(os.fsencode(longest)) > MAX_SOCKET_PATH_BYTES:
            raise LabError(
                f"{longest}: longer than the {MAX_SOCKET_PATH_BYTES} bytes a unix socket's path may have; "
                "set STACKYARD_LAB to a shorter directory"
            )

    @contextlib.contextmanager
    def _locked(self) -> Iterator[None]:
        """Keep two commands from building and removing the same lab at the same time."""
        with (self.state / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield

    def _namespaces(self) -> list[str]:
        """The names of all network namespaces of this lab."""
        return [path.name for path in NETNS.glob(f"{self.label}-*")]

    def _leftovers(self) -> list[Host]:
        """Hosts that still have a namespace or a control group, perhaps without a directory."""
        places = [NETNS, CGROUPS, *CGROUPS.glob("*/")]
        names = {
            p.name for place in places if place.is_dir() for p in place.glob(f"{self.label}-h*")
        }
        return [self.host(name.rpartition("-")[2]) for name in names]

    def _start(
        self,
        host: Host,
        what: Service,
        endpoint: Path,
        command: Sequence[str],
        extra: dict[str, str],
    ) -> None:
        """Start a long-lived program in a host and wait until its API answers."""
        if running(host, what):
            return
        endpoint.unlink(missing_ok=True)
        variables = {**environment(), **extra}
        can_fork = what != "engine" and self.checkout == ROOT and "LD_PRELOAD" not in extra
        if self.warm_starts and can_fork:
            inner = self.warm_starts.start(host, what, command, variables)
        else:
            script = 'log=$1; shift; setsid "$@" </dev/null >>"$log" 2>&1 & echo $!'
            log = str(host.log(what))
            entered = self.argv_in(host.index, "sh", "-c", script, "sh", log, *command)
            inner = int(run(*entered, env=variables).stdout)
        deadline = time.monotonic() + START_LIMIT_S
        while time.monotonic() < deadline:
            if not running(host, what):
                found = [pid for pid in members(host) if inner_pid(pid) == inner]
                if not found:
                    raise LabError(f"{what} on {host.name} ended at once: {tail(host.log(what))}")
                remember(host, what, found[0])
            with contextlib.suppress(OSError, LabError, http.client.HTTPException):
                call(endpoint, "GET", "/_ping", timeout_s=5)
                return
            time.sleep(0.03)
        raise LabError(
            f"{what} on {host.name} does not answer after {START_LIMIT_S} s: {tail(host.log(what))}"
        )


def _listening(port: int) -> socket.socket:
    """A listener on the machine's loopback, on this port or the next that is free."""
    for candidate in range(port, 65536):
        with contextlib.suppress(OSError):
            return socket.create_server(("127.0.0.1", candidate))
    raise LabError(f"port {port}: neither it nor a higher one is free on this machine")
