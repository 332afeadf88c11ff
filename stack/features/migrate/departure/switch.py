"""Replaces stacks by projects of Compose, on the server and under the locks of the stacks.

Everything that takes time is done while the stacks serve. They are then only stopped, and removed
once Compose serves, so that `fallback` can start them again. The `record` has each change.
"""

import contextlib
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

from stack.check.kept_storage import suits
from stack.console.command_context import print_warnings
from stack.console.terminal import say
from stack.deploy.poller import Poller
from stack.deploy.stopping.removal import remove_stack
from stack.deploy.stopping.service_stops import change_service, stop_services
from stack.engine.payloads import Json, stack_in
from stack.errors import RolledBack, StackError
from stack.features.migrate import phases, shared_networks
from stack.features.migrate.departure import (
    caddy_secrets,
    compose_project,
    copies,
    domains,
    record,
    service_changes,
)
from stack.features.migrate.departure.caddyfile import Logins
from stack.features.migrate.departure.compose_file import Chosen, project_of
from stack.features.migrate.departure.deliveries import Deliveries
from stack.features.migrate.departure.fallback import fall_back
from stack.features.migrate.departure.host_names import host_names_of, running_host_names
from stack.features.migrate.departure.obstacles import unfit_stacks
from stack.features.migrate.departure.plan import StackPlan, make_plans
from stack.features.migrate.departure.record import Departure, TakenPorts
from stack.features.migrate.departure.stack_locks import Clients, locked_stacks
from stack.features.migrate.departure.survey import find_obstacles, read_cluster
from stack.features.migrate.project_switch import Server
from stack.features.migrate.returned_data import UNWRITTEN, remove_returned
from stack.features.migrate.way_back import break_own_lease
from stack.features.volumes.transfers import move_volume

_PRIVATE: Final = 0o700
_NO_PORTS: Final = TakenPorts(ports=(), settings=())


def return_stacks(server: Server, parent: str) -> None:
    """Return the stacks to Compose, in directories of `parent`.

    A run that was killed is first brought to one of its two ends.

    Raises:
        RolledBack: Compose has failed, and the cluster serves again.
        StackError: the cluster has served all the time, or the fallback has failed too.
    """
    earlier = _record_of(server)
    for stack in earlier.stacks if earlier else ():
        break_own_lease(server.client, stack)
    with locked_stacks(server.client, server.projects, server.timeout_s) as clients:
        if earlier is not None and _has_left(server, earlier):
            _leave(server, clients, earlier)
            return
        if earlier is not None:
            fall_back(server, clients, earlier)
        switch = _Switch(server, clients, str(Path(parent).resolve()))
        switch.begin()
        try:
            switch.prepare()
        except Exception as error:  # whatever has failed, the stacks get their places back
            fall_back(server, clients, switch.record)
            error.add_note("The cluster still serves.")
            raise
        try:
            switch.carry_out()
        except Exception as error:  # noqa: BLE001 - whatever has failed, no site may stay down
            print_warnings([f"the switch has failed: {error}"])
            notes = list(switch.keep_logs())
            fall_back(server, clients, switch.record)
            raise RolledBack("\n".join([str(error), *notes, "The cluster serves again."])) from None
        _leave(server, clients, switch.commit())


class _Switch:
    """One attempt. Its public methods are called in their order here."""

    def __init__(self, server: Server, clients: Clients, parent: str) -> None:
        self._server = server
        self._clients = clients
        self._parent = parent
        self._plans = self._read_plans(with_sizes=True)
        self._images: dict[str, dict[str, str]] = {}  # by stack and replica
        self._logins: dict[str, Logins] = {}  # by stack
        self._copied_since_ns = 0
        # Read now, because a service may still be starting after a move.
        self._working = {name for plan in self._plans for name in _working_services(plan)}
        self.record = Departure(directories={plan.stack: plan.directory for plan in self._plans})

    def begin(self) -> None:
        """Write the record, unless an obstacle has come up since the user's machine has looked."""
        refused = list(unfit_stacks(self._plans[0].facts, self._server.projects))
        refused = refused or find_obstacles(self._server.host, self._plans)
        if refused:
            raise StackError("\n".join([*refused, "nothing was changed"]))
        self._store()

    def prepare(self) -> None:
        """Bring all that the projects need to the server, while the stacks serve."""
        say(phases.GATHERING)
        for plan in self._plans:
            Path(plan.directory).mkdir(parents=True, exist_ok=True)
            Path(plan.directory).chmod(_PRIVATE)
            self._fetch(plan)
            self._fetch_caddy(plan)
        self._move_data()
        ahead = [copy for plan in self._plans for copy in copies.copies_of(plan)]
        self._copied_since_ns = copies.copy_ahead(self._server.engine, ahead)

    def carry_out(self) -> None:
        """Stop the stacks, and start the projects on their data."""
        server = self._server
        engine = server.engine
        before = self._read_plans()
        names = {plan.stack: running_host_names(server.client, plan) for plan in before}
        say(phases.STOPPING_STACK)
        _side_by_side(self._stop, before)
        self._plans = self._read_plans()  # containers may have written for the first time
        self._move_data()
        self._release_ports()
        made = [copy for plan in self._plans for copy in copies.copies_of(plan)]
        copies.copy_rest(engine, made, self._copied_since_ns)
        for plan in self._plans:
            self._fetch(plan)
            host_names = host_names_of(engine, plan, names[plan.stack])
            chosen = Chosen(self._images[plan.stack], host_names, self._logins.get(plan.stack, {}))
            compose_project.write_project(plan, project_of(plan, chosen))
        self._store(phase="starting", copies=tuple(made), started_ns=time.time_ns())
        say(phases.STARTING)
        self._create_networks()
        _side_by_side(self._start, self._plans)
        _side_by_side(self._check_serves, self._plans)
        self._check_has_all_data()

    def commit(self) -> Departure:
        """Decide that Compose keeps the data."""
        self._store(phase="leaving", returned={one.stack: _returned(one) for one in self._plans})
        return self.record

    def keep_logs(self) -> Iterator[str]:
        """Save the logs of Compose's containers after a failure, and yield where they are."""
        for plan in self._plans if self.record.phase == "starting" else ():
            with contextlib.suppress(StackError, OSError):  # the fallback matters more
                path = compose_project.keep_logs(plan, self._server.timeout_s)
                yield f"The logs of Compose's containers are in {path} on {plan.facts.server}."

    def _read_plans(self, *, with_sizes: bool = False) -> list[StackPlan]:
        server = self._server
        facts = read_cluster(
            server.client, server.host, server.node_id(), self._parent, with_sizes=with_sizes
        )
        return make_plans(facts, server.projects, self._parent)

    def _store(self, **changes: object) -> None:
        self.record = record.store(self.record, **changes)

    def _fetch(self, plan: StackPlan) -> None:
        """Fetch the images and files of those replicas that have none yet."""
        images = self._images.setdefault(plan.stack, {})
        deliveries = Deliveries(self._clients[plan.stack], self._server.engine, plan)
        for replica in (one for one in plan.replicas if one.name not in images):
            images[replica.name] = deliveries.fetch(replica)
            say(f"{replica.name}: image {images[replica.name]}")

    def _fetch_caddy(self, plan: StackPlan) -> None:
        """Fetch what Caddy needs. A cluster without a proxy may be unable to pull its image."""
        routes = [one.route for one in domains.targets_of(plan)]
        if not any(plan.facts.proxy_service or one.password for one in routes):
            return
        caddy = domains.caddy_replica(plan)
        image = Deliveries(self._clients[plan.stack], self._server.engine, plan).fetch(caddy)
        self._images[plan.stack][caddy.name] = image
        say(f"{caddy.name}: image {image}")
        caddy_secrets.split_account(plan)
        self._logins[plan.stack] = caddy_secrets.hashed_logins(plan, caddy_secrets.caddy_in(image))

    def _move_data(self) -> None:
        """Move the volumes to the server, one at a time since a move takes others along."""
        moved: set[str] = set()
        while due := [(plan, one) for plan in self._plans for one in plan.moved()]:
            homes = {one.volume: one.home["NodeID"] for _, one in due if one.home}
            self._store(homes={**homes, **self.record.homes})
            plan, storage = due[0]
            if storage.volume in moved:
                raise StackError(
                    f"{storage.volume} has left the server again: run the command again"
                )
            moved.add(storage.volume)
            self._allow_server(plan)
            node_id = plan.facts.node["ID"]
            move_volume(self._clients[plan.stack], storage.volume, node_id, no_mirror=False)
            self._wait_for_reports({one.volume: one.home for _, one in due if one.home})
            self._plans = self._read_plans()

    def _wait_for_reports(self, before: Mapping[str, Json]) -> None:
        """Wait until the server reports the data that has arrived, or the plans would lack it.

        `before` has the entries that the volumes had on their former nodes.
        """
        node_id = self._plans[0].facts.node["ID"]

        def is_reported(entry: Json) -> bool:
            was_written = before[entry["Name"]].get("Content") == "written"
            is_outdated = was_written and entry.get("Content") in UNWRITTEN
            return "Driver" in entry and not is_outdated

        def are_reported() -> bool:
            listed = self._server.client.volumes()["Volumes"]
            homes = (one for one in listed if one["Use"] == "data" or "IsHome" in one)
            here = (one for one in homes if one["NodeID"] == node_id and one["Name"] in before)
            return all(map(is_reported, here))

        late = StackError("the server does not report its volumes: see 'stack cluster doctor'")
        Poller().wait_until(are_reported, lambda: late, self._server.timeout_s)

    def _allow_server(self, plan: StackPlan) -> None:
        """Lift the rules that keep services with data on other nodes off the server."""
        users = {name for one in plan.moved() if one.home for name in one.home["Services"]}
        for service in plan.facts.services_of(plan.stack):
            name = service["Spec"]["Name"]
            rules = service_changes.placement_of(service["Spec"])
            may_come = suits(rules.get("Constraints", ()), plan.facts.node)
            if name in users and (not may_come or "MaxReplicas" in rules):
                self._store(placements={**self.record.placements, name: rules})
                change = partial(service_changes.set_placement, rules={})
                change_service(self._clients[plan.stack], name, change)

    def _stop(self, plan: StackPlan) -> None:
        """Stop the services. One that has ended is left alone, as a start would run it again."""
        active = {one.full_name for one in plan.replicas if one.life in {"serves", "scheduled"}}
        specs = [
            service["Spec"]
            for service in plan.facts.services_of(plan.stack)
            if service["Spec"]["Name"] in active or plan.facts.has_active_task(service)
        ]
        stop_services(
            self._clients[plan.stack],
            specs,
            lambda name: say(f"{name}: stopped"),
            Poller(),
            self._server.timeout_s,
            is_interim=True,
        )

    def _start(self, plan: StackPlan) -> None:
        with self._server.engine.another() as engine:
            compose_project.start(engine, plan, self.record.copies, self._server.timeout_s)

    def _check_serves(self, plan: StackPlan) -> None:
        services = {one.name for one in plan.replicas if one.full_name in self._working}
        with self._server.engine.another() as engine:
            compose_project.check_serves(engine, plan, services, self._server.timeout_s)

    def _release_ports(self) -> None:
        """Take the ports from the services. The plans keep them, for the compose files."""
        for plan in self._plans:
            for service in plan.facts.services_of(plan.stack):
                name = service["Spec"]["Name"]
                ports = service_changes.ports_in(service["Spec"])
                if ports.ports:
                    self._store(ports={**self.record.ports, name: ports})
                    change = partial(service_changes.set_ports, ports=_NO_PORTS)
                    change_service(self._clients[plan.stack], name, change)

    def _create_networks(self) -> None:
        """Free the names of the networks, and create those that are external to a project."""
        engine = self._server.engine
        shared = {name: one for plan in self._plans for name, one in plan.shared_networks().items()}
        of_cluster = self._plans[0].facts.networks
        own = [one["Name"] for one in of_cluster if stack_in(one) in self._server.projects]
        compose_project.free_names(engine, [*own, *shared], is_bridge=False)
        self._store(networks=tuple(shared))
        for network in shared.values():
            compose_project.create_network(engine, self._plans, network)

    def _check_has_all_data(self) -> None:
        """Fail if a node has reported a container's very first write only after the stop."""
        planned = (one for plan in self._plans for one in plan.storage.values())
        used = {one.volume for one in planned if one.kind != "sent"}
        for plan in self._read_plans():
            if late := sorted(_with_data(plan) - used):
                raise StackError(f"{', '.join(late)} has just got data: run the command again")


def _record_of(server: Server) -> Departure | None:
    """Return the record of a killed run, and refuse to work on a part of its stacks."""
    records = record.unended(server.host, server.projects)
    for one in records:
        if set(one.stacks) != set(server.projects):
            raise StackError(f"another run has begun with {', '.join(one.stacks)}: name just these")
    return records[0] if records else None


def _has_left(server: Server, earlier: Departure) -> bool:
    """Whether a killed run can only end under Compose, as also if a user has removed its stack."""
    services = (server.client.stack_services(one) for one in earlier.stacks)
    return earlier.phase == "leaving" or (earlier.phase == "starting" and not all(services))


def _working_services(plan: StackPlan) -> set[str]:
    """Return the full names of the services that run now, and therefore must run under Compose."""
    serving = (one for one in plan.replicas if one.life == "serves")
    return {one.full_name for one in serving if plan.facts.running_container(one.service, one.slot)}


def _side_by_side(work: Callable[[StackPlan], None], plans: Sequence[StackPlan]) -> None:
    """Work on all stacks at once, so that none is down for longer because of another."""
    with ThreadPoolExecutor(len(plans)) as threads:
        list(threads.map(work, plans))


def _with_data(plan: StackPlan) -> set[str]:
    return {one.volume for one in plan.storage.values() if one.home is not None}


def _returned(plan: StackPlan) -> tuple[str, ...]:
    """Return the volumes of the paths that Compose mounts as directories and files."""
    return tuple(one.volume for one in plan.storage.values() if one.path and not one.left)


def _leave(server: Server, clients: Clients, departure: Departure) -> None:
    """Remove the stacks, and the volumes whose data is in the projects' directories now."""
    say(phases.REMOVING_STACK)
    for stack, client in clients.items():
        remove_stack(client, stack, timeout_s=server.timeout_s, report=say)
    shared_networks.remove_networks(server.client, departure.networks)
    for stack, client in clients.items():
        remove_returned(client, server.engine, stack, departure.returned.get(stack, ()))
    _keep_volumes(server, departure)
    record.remove(departure)


def _keep_volumes(server: Server, departure: Departure) -> None:
    """Record the server as the home of the projects' volumes, so that no prune takes them.

    No service of the cluster uses them any more. A volume that each node had for itself, or that
    Compose creates, has no home yet. The others must keep theirs, which knows of their backups.
    """
    node_id = server.node_id()
    listed = server.client.volumes()["Volumes"]
    homes = (one for one in listed if one["Use"] == "data" or "IsHome" in one)
    at_home = {one["Name"] for one in homes if one["NodeID"] == node_id}
    for directory in departure.directories.values():
        for name in sorted(compose_project.volume_names(directory) - at_home):
            server.client.use_volume(name, node_id)
