"""Makes hosts nodes of a cluster: ``stack node add``.

All hosts are checked before one is changed, and the ports are tried before anything is installed
or joins. Each step looks at what is there, so running the command again finishes an interrupted
run.

A newcomer is a named host that is not a node yet. A peer is a node or a newcomer in the port test.
The sudo rule lets a manager's SSH user reach stackd without a password. The cluster's label of
pending managers lists the hosts that have yet to join as managers, for a later run.
"""

import contextlib
import ipaddress
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Node, node_name
from stack.engine_api.well_known import ENCRYPT_LABEL
from stack.errors import StackError
from stack.hosts.address_pools import check_same_pools
from stack.hosts.destination import SSH_LABEL, Destination, address_of, remembered_destination
from stack.hosts.fleet import Fleet
from stack.hosts.growth import Growth, offer, pair_offer, plan_growth, plan_pair
from stack.hosts.host import Host, HostError
from stack.hosts.nodes import (
    change_pending_managers,
    change_spec,
    choose_managers,
    describe,
    host_names,
)
from stack.hosts.package import Packages
from stack.hosts.ports import CONTROL, VOLUMES, Peer, PortCheck, Ports
from stack.hosts.steps import apt_step, checked_address, membership, node_of, open_token_port, step

_SHOWN_WARNINGS: Final = 10
"""How many warnings of ``stackd install`` are shown; a host must not flood the terminal."""


class Request(NamedTuple):
    """What the user has asked for."""

    addresses: Mapping[Destination, str]  # "" lets the host choose
    managers: int | None  # how many of the first hosts become managers
    timeout_s: float
    availability: str = ""  # of the newcomers; "" for the default
    promote: bool = False  # whether the cluster must get three managers if it has three nodes
    pools: Sequence[str] = ()  # the address ranges of a new cluster's networks
    declines_encryption: bool = False  # for a new cluster


class Addition:
    """One run of the command."""

    def __init__(
        self,
        fleet: Fleet,
        packages: Packages,
        request: Request,
        warn: Callable[[str], None],
        before_join: Callable[[Peer], None] = lambda _: None,
    ) -> None:
        """Prepare it; `before_join` gets each named host once that is checked and installed."""
        self._before_join = before_join
        self._fleet = fleet
        self._packages = packages
        self._request = request
        self._warn = warn
        self.hosts: list[Host] = []
        self.node_ids: dict[Host, str] = {}  # of the named hosts that are ready
        self.has_made_pair = False  # whether the user has accepted a second manager
        self._managers: Sequence[Destination] = ()  # the named hosts that get this role
        self._peers: dict[Host, Peer] = {}
        self._other_nodes: list[Peer] = []  # nodes that are ready, and were not named
        self._addresses: list[str] = []  # of all nodes
        labels = {ENCRYPT_LABEL: "false" if request.declines_encryption else "true"}
        self._ports = Ports.of({"Spec": {"Labels": labels}})  # those of a new cluster

    def run(
        self,
        client: EngineClient | None,
        on_founded: Callable[[Destination], None],
        confirm: Callable[[str], None],
        accepts: Callable[[str], bool] = lambda _: False,
        advise: Callable[[EngineClient], str] = lambda _: "",
    ) -> str:
        """Add the hosts to the cluster of `client`, or else to the first host's cluster.

        That cluster is founded if the first host has none. Hosts that fail are in the fleet's
        `failures`. `confirm` raises if the user declines. `accepts` gets the offer to promote
        workers, and returns the answer. Returns a description of the cluster, which ends with what
        `advise` says about the grown cluster.

        Raises:
            StackError: the cluster refuses, or there is none as the first host has failed.
        """
        self._connect(client)
        first = self.hosts[0]
        memberships = self._fleet.each(self.hosts, membership)
        managers = [*filter(self._is_manager, self.hosts)]
        managers += [host for host, swarm in memberships.items() if swarm.get("ControlAvailable")]
        if warning := _sudo_rule_warning(self._fleet.working(managers)):
            self._warn(warning)
            confirm("Add that rule?")
        with contextlib.ExitStack() as closing:
            if client is None and memberships.get(first, {}).get("ControlAvailable"):
                client = closing.enter_context(self._client_of(first))
                on_founded(first.destination)
            self._inspect_hosts(client, memberships)
            if warning := self._shared_names_warning():
                self._warn(warning)
                confirm("Go on with these names?")
            try:
                self._copy_package_and_test_ports(is_founding=client is None)
                self._fleet.each(self._newcomers(), self._install)
                if client is None:
                    self._fleet.each([first], self._found_cluster)
                    self._abort_if_failed(first)
                    client = closing.enter_context(self._client_of(first))
                    change_pending_managers(client, host_names(self._managers[1:]).union)
                    on_founded(first.destination)
            finally:
                self._withdraw_failed()
            self._join_all(client)
            joined = host_names(host.destination for host in self._fleet.working(self.hosts))
            change_pending_managers(client, lambda pending: pending - joined)
            working = self._fleet.working(self.hosts)
            if len(working) == len(self.hosts):
                self._grow(client, accepts)
            named = (working or self.hosts)[-1].destination
            summary = describe(client.cluster(), client.nodes(), named)
            return "\n".join(filter(None, (summary, advise(client))))

    def _connect(self, client: EngineClient | None) -> None:
        """Choose the managers and log in; a host's role decides which password it gets."""
        fleet = self._fleet
        named = [*self._request.addresses]
        cluster = None
        if client:
            fleet.locate(client, client.nodes())
            cluster = client.cluster()
        else:  # the first host may have a cluster that was made from another machine
            fleet.managers.add(named[0])
            for swarm in fleet.each(fleet.connect(named[:1]), membership).values():
                cluster = swarm.get("Cluster", {}) if swarm else None
        self._managers = choose_managers(named, self._request.managers, cluster)
        fleet.managers.update(self._managers)
        self.hosts = fleet.connect(named)

    def _inspect_hosts(self, client: EngineClient | None, memberships: Mapping[Host, Json]) -> None:
        """Check the hosts and record them as peers with their addresses. No host is changed."""
        nodes = client.nodes() if client else []
        if client:
            cluster = client.cluster()
            check_same_pools(self._request.pools, cluster)
            self._ports = Ports.of(cluster)
        known = {node["ID"]: _peer_of(node) for node in nodes if address_of(node)}
        # A host without a chosen address takes the one from which it reaches this manager.
        anchor = next((peer.address for peer in known.values() if peer.is_manager), "")

        def look(host: Host) -> None:
            if node := node_of(host, memberships[host], nodes):
                peer = known.get(node["ID"]) or _peer_of(node)
                peer.host = host
                self._peers[host] = peer
                return
            step(host, "check", str(self._packages.fitting(host).size_bytes // 1000))
            chosen = self._request.addresses[host.destination]
            address = checked_address(chosen or step(host, "address", anchor, host.reached_at))
            self._peers[host] = Peer(host.name, address, self._is_manager(host), host)

        if client is None:
            self._fleet.each(self.hosts[:1], look)
            self._abort_if_failed(self.hosts[0])
            anchor = self._peers[self.hosts[0]].address
        self._fleet.each([host for host in self.hosts if host not in self._peers], look)
        ready = [node for node in nodes if node["Status"]["State"] == "ready"]
        self._other_nodes = [known[node["ID"]] for node in ready if not known[node["ID"]].host]
        self._addresses = [peer.address for peer in known.values()]
        self._refuse_taken_addresses({known[node["ID"]].address: node_name(node) for node in ready})
        if client and self._newcomers():
            self._connect_others(self._fleet.locate(client, nodes))

    def _refuse_taken_addresses(self, of_nodes: Mapping[str, str]) -> None:
        """Fail newcomers whose address is taken; `of_nodes` has the nodes' names by address."""
        owners = dict(of_nodes)
        for host in self._newcomers():
            address = self._peers[host].address
            if address in owners:
                self._fleet.fail(host, HostError(f"{address} is the address of {owners[address]}"))
                del self._peers[host]
            else:
                owners[address] = host.name

    def _shared_names_warning(self) -> str:
        """Return which newcomers have the host name of another node, "" if none has."""
        newcomers = self._newcomers()
        names = self._fleet.each(newcomers, lambda host: host.run("uname -n").strip())
        members = [*self._other_nodes, *self._peers.values()]
        taken = {peer.name for peer in members if peer.node_id}
        counts = Counter(names.values())
        shared = [
            f"{host.name} is called {name}"
            for host, name in names.items()
            if name in taken or counts[name] > 1
        ]
        if not shared:
            return ""
        return (
            f"nodes would share a host name, so commands would need their IDs: {', '.join(shared)};"
            " give each host its own name first, with 'hostnamectl set-hostname NAME' there"
        )

    def _connect_others(self, destinations: Mapping[str, Destination]) -> None:
        """Log in to the nodes that were not named, to open their firewalls and test their ports."""
        reached = [peer for peer in self._other_nodes if peer.node_id in destinations]
        hosts = self._fleet.connect(destinations[peer.node_id] for peer in reached)
        for peer, host in zip(reached, hosts, strict=True):
            if host not in self.hosts:  # else it was reinstalled, and its old node is not down yet
                peer.host = host
                self._peers[host] = peer

    def _copy_package_and_test_ports(self, *, is_founding: bool) -> None:
        """Copy the package to the newcomers, open firewalls, and fail hosts with closed ports."""
        fleet = self._fleet
        for host, directory in fleet.each(self._newcomers(), self._packages.bring).items():
            self._peers[host].directory = directory
        fleet.each(self._peers, self._open_firewall)
        newcomers = [self._peers[host] for host in self._newcomers()]
        if not newcomers:
            return
        members = [peer for peer in self._peers.values() if peer.node_id]
        members += [peer for peer in self._other_nodes if not peer.host]
        for peer in members:
            if peer.host in fleet.failures:
                peer.host = None
        check = PortCheck([*members, *newcomers], self._ports)
        hosts = fleet.working(self._peers)
        found = fleet.each(hosts, lambda host: check.probe(self._peers[host]), at_once=len(hosts))
        arrivals = {self._peers[host]: one for host, one in found.items()}
        if untried := [peer.name for peer in members if peer not in arrivals]:
            self._warn(
                f"no login to {', '.join(untried)}, so no firewall was opened and no UDP port tried"
                " there: run 'stack cluster doctor'; 'stack node add USER@HOST' records a login"
            )
        for host in self._newcomers():
            error, warning = check.problems(self._peers[host], members, arrivals)
            if error:
                fleet.fail(host, HostError(error))
                continue
            members.append(self._peers[host])
            if warning:
                host.say(f"warning: {warning}")
        if is_founding:
            if len(members) == 1 and len(arrivals) > 1:  # the first host may well be at fault
                for host in fleet.working(self.hosts[:1]):
                    fleet.fail(host, HostError("no other host can reach it"))
            self._abort_if_failed(self.hosts[0])

    def _open_firewall(self, host: Host) -> None:
        peer = self._peers[host]
        addresses = {self._peers[one].address for one in self._newcomers()}
        if host in self.hosts:  # the other nodes have their rules for each other already
            addresses.update(self._addresses)
        ports = " ".join((peer.control, VOLUMES, *self._ports))
        others = sorted(addresses - {peer.address})
        if opened := step(host, "open_firewall", peer.address, ports, *others).split():
            host.say(f"{opened[0]}: opened {ports} to {', '.join(others)}")

    def _install(self, host: Host) -> None:
        """Install the distribution's packages that a host lacks, and start stackd there."""
        if missing := sorted({*step(host, "missing").split()}):
            host.say(f"installing from the distribution: {' '.join(missing)}")
            try:
                apt_step(host, "install_packages", *missing, patience_s=self._request.timeout_s)
            except HostError as error:
                if "docker.io" in missing or step(host, "needed"):
                    raise
                host.say(f"warning: going on without them: {error}")
        host.say("starting stackd")
        warnings = step(host, "install_node", self._peers[host].directory).splitlines()
        for warning in warnings[:_SHOWN_WARNINGS]:
            host.say(warning)

    def _found_cluster(self, host: Host) -> None:
        """Initialize a new cluster on its first host."""
        peer = self._peers[host]
        options = self._member_options(peer)
        if self._request.declines_encryption:
            options.append("--no-encrypt")
        for pool in self._request.pools:
            options += ["--default-addr-pool", pool]
        host.run('stack cluster init "$@"', *options)
        peer.node_id = str(membership(host).get("NodeID"))

    def _withdraw_failed(self) -> None:
        """Remove the package and the firewall rules of the newcomers that have failed.

        If no cluster was founded, that applies to all newcomers.
        """
        has_cluster = self._other_nodes or any(peer.node_id for peer in self._peers.values())
        gone = {
            host: peer
            for host, peer in self._peers.items()
            if not peer.node_id and (host in self._fleet.failures or not has_cluster)
        }
        if not gone:
            return
        addresses = {peer.address for peer in gone.values()} - {*self._addresses}
        for host, peer in self._peers.items():
            with contextlib.suppress(HostError):  # 'stack node uninstall' does the rest
                if host in gone and peer.directory:
                    step(host, "withdraw", peer.directory)
                elif addresses:
                    step(host, "close_firewall", *addresses)

    def _join_all(self, client: EngineClient) -> None:
        """Join the managers one at a time, then the workers, and wait until all are ready."""
        for host in self._fleet.working(self.hosts):
            self._before_join(self._peers[host])
        tokens = client.cluster()["JoinTokens"]
        before = client.nodes()
        managers = [node["ManagerStatus"]["Addr"] for node in before if node.get("ManagerStatus")]

        def join(host: Host) -> None:
            peer = self._peers[host]
            if not peer.node_id:
                host.run(
                    't=$1; shift; echo "$t" | stack cluster join --token-file /dev/stdin "$@"',
                    tokens["Manager" if peer.is_manager else "Worker"],
                    *self._member_options(peer),
                    *managers,
                )

        self._fleet.each(filter(self._is_manager, self.hosts), join, at_once=1)
        self._fleet.each([host for host in self.hosts if not self._is_manager(host)], join)
        memberships = self._fleet.each(self.hosts, membership)
        self._fleet.each(
            memberships,
            lambda host: self._finish(client, host, memberships[host], before),
            at_once=1,
        )

    def _finish(self, client: EngineClient, host: Host, swarm: Json, before: list[Node]) -> None:
        """Give a joined host's node its SSH label and role, and wait until it is ready."""
        # A host must not pass for an older node: the label decides who gets the unlock key.
        others = {node["ID"] for node in before} - {self._peers[host].node_id}
        node = node_of(host, swarm, [one for one in client.nodes() if one["ID"] not in others])
        if node is None:
            raise HostError("it has not joined: see 'journalctl -u stackd' there")
        role = "manager" if self._is_manager(host) else node["Spec"]["Role"]
        change_spec(client, node["ID"], {SSH_LABEL: str(host.destination)}, Role=role)
        if role == "manager":
            self._admit_clients(client, host, self._peers[host].address)
        late = HostError("it has joined, but is not ready: see 'stack cluster doctor'")
        self._wait_until_ready(client, node, role, late)
        self.node_ids[host] = node["ID"]
        host.say(f"ready: {role} {node_name(node)} at {self._peers[host].address}")

    def _grow(self, client: EngineClient, accepts: Callable[[str], bool]) -> None:
        """Promote workers until there are three managers, or two of two nodes, if the user wants.

        Raises:
            StackError: the request demands it, and it is not possible; or a promotion has failed.
        """
        nodes = client.nodes()
        growth = plan_growth(nodes)
        if growth.obstacle and self._request.promote:
            raise StackError(f"the hosts were added, but no worker was promoted: {growth.obstacle}")
        if growth.workers and (self._request.promote or accepts(offer(growth, client.cluster()))):
            self._promote(client, growth, nodes, accepts)
        pair = plan_pair(nodes)
        if pair.workers and accepts(pair_offer(pair, client.cluster())):
            self.has_made_pair = self._promote(client, pair, nodes, accepts)
            if self.has_made_pair:
                self._wait_for_images(client, pair.workers[0])

    def _wait_for_images(self, client: EngineClient, manager: Node) -> None:
        """Wait until a new manager has the pushed images, without which it cannot take over."""
        login = remembered_destination(manager)
        if login is None:  # `_promote` has warned of that
            return
        name = node_name(manager)

        def has_all() -> bool:
            images = client.pushed_images(with_paths=True)
            return all(there.pushed_image(image["Digest"])["Complete"] for image in images)

        late = StackError(
            f"{name} is a manager, but still lacks pushed images: see 'journalctl -u stackd' there,"
            " and run 'stack proxy up' for a second replica of the reverse proxy"
        )
        with EngineClient(login.endpoint) as there:
            Poller().wait_until(has_all, lambda: late, self._request.timeout_s)

    def _promote(
        self,
        client: EngineClient,
        growth: Growth,
        nodes: Sequence[Node],
        accepts: Callable[[str], bool],
    ) -> bool:
        """Make workers managers; return False if the user declines their sudo rule."""
        hosts = self._log_in_to(client, growth.workers, nodes)
        if warning := _sudo_rule_warning(hosts.values()):
            self._warn(warning)
            if not (self._request.promote or accepts("Add that rule?")):
                return False
        for node in growth.workers:
            name = node_name(node)
            host = hosts.get(node["ID"])
            change_spec(client, node["ID"], {}, Role="manager")
            late = StackError(f"{name} has not become a manager: see 'stack cluster doctor'")
            self._wait_until_ready(client, node, "manager", late)
            if host is not None:
                host.say(f"ready: manager {name} at {address_of(node)}")
        for node in growth.workers:  # last, so that a failure does not leave two managers
            if node["ID"] in hosts:
                self._admit_clients(client, hosts[node["ID"]], checked_address(address_of(node)))
            else:
                self._warn(
                    f"no login to {node_name(node)}, so commands may not reach this manager:"
                    " 'stack node add USER@HOST' records a login"
                )
        return True

    def _log_in_to(
        self, client: EngineClient, workers: Sequence[Node], nodes: Sequence[Node]
    ) -> dict[str, Host]:
        """Return the hosts of those workers that have a recorded login, by node ID.

        Raises:
            StackError: a login fails, or leads to a host that is not that node.
        """
        destinations = self._fleet.locate(client, nodes)
        ids = [node["ID"] for node in workers if node["ID"] in destinations]
        hosts = dict(zip(ids, self._fleet.connect(destinations[one] for one in ids), strict=True))
        memberships = self._fleet.each(hosts.values(), membership)
        for node_id, host in hosts.items():
            if memberships.get(host, {}).get("NodeID") != node_id:
                raise StackError(
                    f"the hosts were added, but no worker was promoted: {host.name} does not lead"
                    f" to node {node_id}: repair that login, or use 'stack node promote'"
                )
        return hosts

    def _admit_clients(self, client: EngineClient, manager: Host, address: str) -> None:
        """Let the SSH user and remote tokens reach a manager's API."""
        self._add_sudo_rule(manager)
        if any(token.get("Fingerprint") for token in client.tokens()):
            open_token_port(manager, address)

    def _wait_until_ready(
        self, client: EngineClient, node: Node, role: str, late: StackError
    ) -> None:
        """Wait until a node is ready, and votes if it is a manager; this updates `node`."""

        def is_ready() -> bool:
            node.update(client.node(node["ID"]))
            status = node.get("ManagerStatus") or {}
            votes = status.get("Reachability") == "reachable" and not status.get("IsCatchingUp")
            return node["Status"]["State"] == "ready" and (votes or role != "manager")

        Poller().wait_until(is_ready, lambda: late, self._request.timeout_s)

    def _member_options(self, peer: Peer) -> list[str]:
        """Return the options that ``stack cluster init`` and ``join`` have in common."""
        options = _address_options(peer)
        if self._request.availability:
            options += ["--availability", self._request.availability]
        return options

    def _client_of(self, host: Host) -> EngineClient:
        """Return a client for a manager's API, after adding the sudo rule if that is needed."""
        self._add_sudo_rule(host)
        return EngineClient(host.destination.endpoint)

    def _add_sudo_rule(self, host: Host) -> None:
        """Let the SSH user manage the cluster without a password, if sudo asks for one."""
        if not host.has_password:
            return
        if file := step(host, "allow_login"):
            host.say(f"{file} lets this user manage the cluster, as root, without a password")

    def _is_manager(self, host: Host) -> bool:
        return host.destination in self._managers

    def _newcomers(self) -> list[Host]:
        return [host for host in self._fleet.working(self.hosts) if not self._peers[host].node_id]

    def _abort_if_failed(self, first: Host) -> None:
        """End the command if the host that founds the cluster has failed."""
        if first in self._fleet.failures:
            raise StackError(f"no cluster was made, as its first host {first.name} has failed")


def _sudo_rule_warning(managers: Iterable[Host]) -> str:
    """Return what the sudo rule will allow on these hosts, "" if none needs it."""
    names = [host.name for host in managers if host.has_password]
    if not names:
        return ""
    return (
        f"a rule in /etc/sudoers.d will let {', '.join(names)} manage the cluster without a"
        " password, which is root on every node: log in as root to do without it"
    )


def _address_options(peer: Peer) -> list[str]:
    """Return the options of ``stack cluster init`` and ``join`` that name a host's address.

    A public address may belong to a router in front of the host, so it is named for the data path
    too. A private address is only advertised, and the node refuses it unless the host has it.
    """
    options = ["--advertise-addr", peer.address]
    if ipaddress.ip_address(peer.address).is_global:
        options += ["--data-path-addr", peer.address]
    return options


def _peer_of(node: Node) -> Peer:
    port = (node.get("ManagerStatus") or {}).get("Addr", "").rpartition(":")[2]
    control = f"{port}/tcp" if port.isdecimal() else CONTROL
    address = checked_address(address_of(node))
    return Peer(node_name(node), address, bool(port), node_id=node["ID"], control=control)
