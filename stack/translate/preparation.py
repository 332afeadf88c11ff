"""Prepares a project for translation: makes its pre-deploy jobs, and rejects what cannot be sent.

The errors here concern settings that no request can express. `stack.check.refusals` checks the
requests themselves.
"""

import re
from collections.abc import Iterator
from functools import partial

from msgspec.structs import replace

from stack.compose.keys import SERVICE
from stack.compose.short_syntax import is_address
from stack.compose.tree import Mark, Notice
from stack.compose.types import Compose, RestartPolicy, Service
from stack.engine_api.extensions import Dependency
from stack.errors import ComposeError
from stack.translate.volume_policies import passed_over


def prepared(compose: Compose) -> tuple[Compose, tuple[Notice, ...]]:
    """Return the project with its pre-deploy jobs, and notes on what is not applied as it stands.

    Raises:
        ComposeError: what no cluster can do.
    """
    compose = _with_ending_services(_with_pre_deploy(compose))
    compose = replace(compose, services=tuple(map(_with_schedule, compose.services)))
    for service in compose.services:
        for container in (service, *(step.container for step in service.pre_start)):
            _refuse_shared_namespaces(container)
        for port in sorted(service.ports, key=lambda port: port.published):
            if port.mode == "host" and port.published_end:
                raise ComposeError(
                    f"services.{service.name}.ports: {port.published}-{port.published_end}:"
                    f"{port.target}: a cluster cannot choose one port of a range on a node: "
                    "name one, or leave mode: host out"
                )
    notices = tuple(
        notice
        for service in compose.services
        for notice in _not_applied(service, is_built=service.image in compose.built_images)
    )
    unprotected = (
        Notice(
            Mark(""),
            f"volumes.{key}: x-stack.volumes gives it no backups, as {why};"
            " `backups: 0` accepts that",
        )
        for key, why in passed_over(compose)
    )
    return compose, (*notices, *unprotected)


_AFTER = Dependency(condition="service_completed_successfully")


def _with_pre_deploy(compose: Compose) -> Compose:
    """Turn services with ``x-stack: {pre_deploy: true}`` into jobs that complete before all others.

    Such a job may migrate a database.  Every service that the job does not need itself depends on
    its completion, as with ``depends_on``.
    """
    first = [service.name for service in compose.services if service.pre_deploy]
    if not first:
        return compose
    by_name = {service.name: service for service in compose.services}
    needed = list(first)
    for name in needed:  # the loop also visits the names that it appends
        needed += (by_name[name].depends_on.keys() & by_name.keys()) - set(needed)

    def changed(service: Service) -> Service:
        if service.pre_deploy:
            deploy = replace(_run_once(service).deploy, update_config=None, rollback_config=None)
            if deploy.mode == "replicated":
                deploy = replace(deploy, mode="replicated-job", replicas=1)
            return replace(service, deploy=deploy)
        if service.name in needed:
            return service
        return replace(service, depends_on=dict.fromkeys(first, _AFTER) | dict(service.depends_on))

    return replace(compose, services=tuple(map(changed, compose.services)))


def _with_ending_services(compose: Compose) -> Compose:
    """Do not restart a service whose completion another service waits for, as in Compose.

    The cluster's default policy would repeat a migration for ever. Jobs are left as they are, since
    the cluster does not repeat a job that has succeeded.
    """
    awaited = {
        name
        for service in compose.services
        for name, dependency in service.depends_on.items()
        if dependency.condition == _AFTER.condition
    }
    services = (
        _run_once(one) if one.name in awaited and not one.deploy.mode.endswith("-job") else one
        for one in compose.services
    )
    return replace(compose, services=tuple(services))


def _with_schedule(service: Service) -> Service:
    if service.schedule and service.pre_deploy:
        raise ComposeError(
            f"services.{service.name}.x-stack.schedule: a deployment never starts a scheduled "
            "service: remove pre_deploy, or make two services"
        )
    return _run_once(service) if service.schedule else service


def _run_once(service: Service) -> Service:
    """Return a service that is not restarted, unless the file says otherwise."""
    policy = service.deploy.restart_policy or RestartPolicy(condition="none")
    return replace(service, deploy=replace(service.deploy, restart_policy=policy))


def _refuse_shared_namespaces(service: Service) -> None:
    container = service.container
    for key, namespace in (("ipc", container.ipc), ("pid", container.pid)):
        if namespace.startswith(("service:", "container:")):
            raise ComposeError(
                f"services.{service.name}.{key}: {namespace}: tasks of two services may be on "
                "different nodes and cannot share a namespace: put both programs into one image"
            )


_NETWORK_MODES = ("", "bridge", "default", "host", "none")


def _not_applied(service: Service, *, is_built: bool) -> Iterator[Notice]:
    """Yield a notice, without file and line, for each value of a service that has no effect."""
    notice = partial(_notice, service)
    yield from _about_pull_policy(service, is_built=is_built)
    if service.container_name and not is_one(service):
        yield notice("container_name", "not applied: the service may have several tasks")
    if service.platform.count("/") > 1:
        why = "nodes differ by architecture only"
        text = f"the variant in {service.platform} is not applied: {why}"
        yield notice("platform", text, in_deploy=False)
    if service.network_mode not in _NETWORK_MODES:
        instead = "declare it as an external network, and name it in networks"
        text = f"tasks do not join the network {service.network_mode}: {instead}"
        yield notice("network_mode", text)
    for index, server in enumerate(service.dns):
        if server and not is_address(server):
            problem = "Docker Engine 28 starts no task with it: write one address without a port"
            yield notice(f"dns[{index}]", f"{server} is not an IP address, and {problem}")
    why = _why_no_address(service)
    for network in service.networks:
        for key in ("ipv4_address", "ipv6_address"):
            address = getattr(network.settings, key)
            if address and why:
                text = f"{address} is not given to tasks: {why}"
                yield notice(f"networks.{network.name}.{key}", text)
    for index, mount in enumerate(service.mounts):
        if mount.selinux:
            text = f"the SELinux label {mount.selinux} is not applied"
            yield notice(f"volumes[{index}]", text, in_deploy=False)  # see `selinux_warnings`


def _about_pull_policy(service: Service, *, is_built: bool) -> Iterator[Notice]:
    policy = service.pull_policy
    effect = "each deployment asks the registry for a newer image"
    if policy == "refresh" or (policy == "build" and not is_built):
        yield _notice(service, "pull_policy", f"{policy} is not applied: {effect}", in_deploy=False)
    meant = re.search(SERVICE["pull_policy"].pattern, policy)
    if meant is None or meant[0] == policy:
        return
    text = f"{policy!r} is not a valid value"
    if not meant[0].startswith("every_"):  # a period is found among other text
        text += f", so {effect}"
    notice = _notice(service, "pull_policy", f"{text}: write {meant[0]}")
    yield replace(notice, harmless=True)  # Compose accepts it, so --strict does too


def _notice(service: Service, key: str, text: str, *, in_deploy: bool = True) -> Notice:
    return Notice(Mark(""), f"services.{service.name}.{key}: {text}", in_deploy=in_deploy)


def _why_no_address(service: Service) -> str:
    if not is_one(service):
        return "the service may have several tasks"
    policies = (service.deploy.update_config, service.deploy.rollback_config)
    if any(policy is not None and policy.order == "start-first" for policy in policies):
        return "with order start-first a new task would wait for the old one's; use stop-first"
    return ""


def is_one(service: Service) -> bool:
    """Whether a service never has more than one task at a time, updates aside."""
    return service.deploy.mode == "replicated" and service.deploy.replicas in {None, 0, 1}
