"""Puts a `plan` into words: where the data goes, and what Compose will not do."""

import posixpath
import shlex
from collections.abc import Iterator, Sequence
from typing import Final

from cluster.model.services.timetable import schedule_of
from stack.engine_api import proxy
from stack.engine_api.anonymous_volumes import TARGET_LABEL, is_anonymous
from stack.engine_api.backup_policy import policy_in
from stack.engine_api.project_files import shown_path
from stack.engine_api.sqlite_files import may_be_database
from stack.engine_api.well_known import ASIDE_LABEL, NAMESPACE_LABEL
from stack.features.migrate.departure import domains
from stack.features.migrate.departure.caddyfile import lacks_certificate
from stack.features.migrate.departure.compose_file import containers_of, is_started_by_hand
from stack.features.migrate.departure.facts import node_names, stack_of
from stack.features.migrate.departure.lost_keys import NOT_STORED, lost_keys
from stack.features.migrate.departure.plan import StackPlan
from stack.features.migrate.departure.published_ports import LOOPBACK
from stack.features.migrate.departure.replicas import Replica
from stack.features.migrate.departure.storage import Storage
from stack.features.migrate.departure.switch_over import stacks_with_domains
from stack.features.proxy.rules import LOCAL_CA
from stack.translate.json_members import member_at

_OUR_DIRECTORY: Final = "/run/stackyard"
_SWARM_PROXY_LABELS: Final = ("traefik.", "caddy")


def announcement(plan: StackPlan) -> Iterator[str]:
    """Yield the lines that say what becomes of a stack and its data."""
    server = plan.facts.server
    yield f"Stack {plan.stack} becomes the Compose project in {plan.directory} on {server}."
    for storage in plan.storage.values():
        yield f"  {_subject(storage)} {_outcome(plan, storage)}"
    files = [file for replica in plan.replicas for file in plan.files_of(replica)]
    if any(file.kind == "path" for file in files):
        yield f"  the files that are only read are written to {plan.directory} too"
    if any(file.kind == "secrets" for file in files):
        yield f"  secrets become plain files in {plan.directory}/secrets, which only root can reach"
    for replica in (one for one in plan.replicas if one.slot > 1):
        yield f"  replica {replica.slot} of {replica.short_name} becomes the service {replica.name}"
    if names := sorted({one.route.name for one in domains.targets_of(plan)}):
        front = domains.front_of(plan)
        yield f"  Caddy, as the service {front.service} of {front.stack}, gets {', '.join(names)}"
    yield from (f"  {line}" for line in NOT_STORED)


def what_ends(plan: StackPlan) -> list[str]:
    """Return a sentence for each thing that the cluster does for a stack, and Compose will not."""
    lines = [line for replica in plan.replicas for line in _of_replica(plan, replica)]
    lines += _of_data(plan)
    if domains.targets_of(plan):
        lines += _of_domains(plan)
    return list(dict.fromkeys(lines))


def of_other_domains(plans: Sequence[StackPlan]) -> list[str]:
    """Return a sentence if the switch-over to Caddy would end the domains of stacks that stay."""
    facts = plans[0].facts
    leaving = {plan.stack for plan in plans}
    others = stacks_with_domains([one for one in facts.services if stack_of(one) not in leaving])
    if not (others and facts.proxy_service and any(map(domains.targets_of, plans))):
        return []
    names = ", ".join(others)
    return [f"Caddy needs 'stack proxy down', which ends the domains of {names}: return them too"]


def _subject(storage: Storage) -> str:
    labels = (storage.home or {}).get("Labels")
    if labels and is_anonymous(storage.volume, labels):
        return f"volume {storage.volume}, which is {labels[TARGET_LABEL]} of its container,"
    return shown_path(storage.path) if storage.path else f"volume {storage.volume}"


def _outcome(plan: StackPlan, storage: Storage) -> str:
    place = posixpath.join(plan.directory, storage.place)
    outcomes = {
        "volume": "stays as it is",
        "new": "is created by Compose",
        "in place": f"stays in {place}",
        "copied": f"is copied to {place}",
        "sent": f"gets the deployed files, in {place}",
    }
    if storage.home is None or plan.facts.is_here(storage.home):
        return outcomes[storage.kind]
    moves = f"moves from {storage.home['Node']} while the stack runs"
    return moves if storage.kind == "volume" else f"{moves}, and {outcomes[storage.kind]}"


def _of_replica(plan: StackPlan, replica: Replica) -> Iterator[str]:
    if replica.step or replica.slot > 1:
        return
    name = replica.name
    labels = replica.spec.get("Labels") or {}
    command = f"cd {shlex.quote(plan.directory)} && docker compose run --rm {name}"
    if schedule := schedule_of(labels):
        yield f"Compose does not run {name} at '{schedule.text}': let cron run: {command}"
    elif replica.life == "stopped":
        yield f"{name} does not run now, and only 'docker compose up -d {name}' starts it"
    elif is_started_by_hand(plan, replica):
        yield f"Compose runs the job {name} only when you ask for it: {command}"
    yield from _of_ports(plan, replica)
    yield from lost_keys(plan, replica)
    if any(key.startswith(_SWARM_PROXY_LABELS) for key in labels):
        yield f"no proxy reads the deploy.labels of {name} under Compose: write them as its labels"
    if any(one.get("Source", "").startswith(_OUR_DIRECTORY) for one in replica.mounts):
        yield f"{name} mounts Stackyard's API, so it stops working when you uninstall Stackyard"


def _of_ports(plan: StackPlan, replica: Replica) -> Iterator[str]:
    ports = list(plan.ports_of(replica))
    server = plan.facts.server
    for port in (one for one in ports if one.narrowed_for):
        number = port.published or port.target
        place = f"port {number} of {replica.name}"
        yield f"{place} is published only on {LOOPBACK}, as {port.narrowed_for}"
    if containers_of(plan, replica) < replica.count:
        yield f"{replica.name} gets 1 container in place of {replica.count}, as it has a port"
    elif ports and any(one.slot > 1 and one.service is replica.service for one in plan.replicas):
        yield f"only the first replica of {replica.name} gets the requests to its published ports"
    if ports:
        yield f"only {server} has the published ports of {plan.stack}: point your clients at it"


def _of_domains(plan: StackPlan) -> Iterator[str]:
    yield (
        f"the domains of {plan.stack} are down until you switch over to Caddy, with the commands"
        " that are printed at the end"
    )
    yield (
        "Caddy gets new certificates, compresses nothing, adds no X-Request-Id, and answers 502"
        " at once while a service is away"
    )
    for route, replica in domains.targets_of(plan):
        if lacks_certificate(plan, route.name):
            yield (
                f"Caddy cannot order a certificate for {route.name}, so browsers will warn: name"
                f" your own in {domains.CADDYFILE}"
            )
        network = domains.network_to(plan, replica)
        if network is not None and domains.isolates(network):
            yield f"Caddy cannot reach {replica.name}: remove enable_icc from {network['Name']}"
        joined = [dict(one) for one, _ in plan.networks_of(replica)]
        if joined and all(one.get("Internal") for one in joined):
            yield f"{replica.name} no longer reaches the internet, as its networks are internal"
    for replica in plan.replicas:
        ports = (one.published for one in plan.ports_of(replica) if one.protocol == "tcp")
        for port in sorted({proxy.HTTP_PORT, proxy.HTTPS_PORT}.intersection(ports)):
            yield f"Caddy needs port {port}: take it from {replica.name} before you switch over"
    yield from _of_proxy(plan)


def _of_proxy(plan: StackPlan) -> Iterator[str]:
    options = domains.options_of(plan)
    if plan.facts.proxy_options is None:
        state = "was changed by hand" if plan.facts.proxy_service else "is not deployed"
        yield f"the proxy {state}, so {domains.CADDYFILE} has none of its options"
    if options.ca == LOCAL_CA:
        yield "Caddy signs with a root of its own in place of --ca local: give it to your clients"
    if options.dns:
        yield "Caddy has no --dns: it gets certificates only if the CA reaches port 80 or 443"
    if options.behind:
        yield f"Caddy does not answer {proxy.NODE_CHECK_PATH}: give your balancer a TCP check"


def _of_data(plan: StackPlan) -> Iterator[str]:
    if _has_backups(plan):
        yield (
            f"Compose takes no backups of {plan.stack}, and has no failover: set up your own. The"
            " existing backups stay in the cluster"
        )
    for storage in plan.storage.values():
        if storage.left:
            yield (
                f"Compose gets the volume {storage.volume} of {plan.facts.server}; the different"
                f" data on {node_names(storage.left)} stays there"
            )
        if storage.is_file and may_be_database(storage.path, b""):
            yield (
                f"Compose keeps the newest rows of the SQLite file {shown_path(storage.path)} in"
                " the container, and can lose them with it: mount the file's directory instead"
            )
    for entry in plan.facts.volumes:
        labels = entry.get("Labels") or {}
        is_idle = labels.get(NAMESPACE_LABEL) == plan.stack and entry["Name"] not in plan.storage
        has_data = entry.get("Content") not in {"empty", "given"} and entry["Use"] != "copy"
        if is_idle and has_data and ASIDE_LABEL not in labels:
            yield f"no service mounts the volume {entry['Name']}, so it stays on {entry['Node']}"


def _has_backups(plan: StackPlan) -> bool:
    """Whether the stack has a volume that does not say ``backups: 0``."""
    mounts = (mount for replica in plan.replicas for mount in replica.mounts)
    policies = (
        policy_in(member_at(mount, "VolumeOptions.Labels"))
        for mount in mounts
        if mount.get("Source") in plan.storage
    )
    return any(policy.is_wanted or not policy.is_off for policy in policies)
