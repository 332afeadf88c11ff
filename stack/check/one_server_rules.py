"""Defines the rules of ``stack check`` about settings that count on one server's Docker Engine.

These settings fail without a message, so deployments warn of them. They are only notes, because
their text cannot prove a fault, and so ``stack check --strict`` passes.

This module matches text of web servers and frameworks: the names of settings that give trust.
"""

import ipaddress
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from stack.check.project import KeyLocation, Project, ServicePart
from stack.check.rule import Found, FoundInService, RuleTable, Severity
from stack.check.storage_rules import is_of_project, program_of
from stack.engine_api.companions import ROLES, named_container, names_of_container
from stack.engine_api.container_references import references_in

_OF_DOCKER: Final = ipaddress.IPv4Network("172.16.0.0/12")
_OF_AMAZON: Final = ipaddress.IPv4Network("172.31.0.0/16")  # the default network of its servers
_OF_CLUSTERS: Final = ipaddress.IPv4Network("10.192.0.0/10")  # with ingress, in 10.255.0.0/16
_FIRST_OF_CLUSTERS: Final = ipaddress.IPv4Network("10.199.0.0/16")
_BRIDGE_GATEWAY: Final = r"(?<![\d.])172\.17\.0\.1(?![\d/])"
_ADDRESS: Final = r"(?<![\d.])(?:10|172)(?:\.\d{1,3}){3}(?:/\d{1,2})?(?![\d.])"
_GIVES_TRUST: Final = re.compile(r"(?i)trust|allow|real.?ip|remote.?ip|white.?list|require ip")
_COMMENT: Final = re.compile(r"(?m)^\s*(#|;|//).*$")
_OWN_SCHEME: Final = re.compile(r"(?i)proxy_set_header\s+X-Forwarded-Proto\s+[\"']?\$scheme\b")
_ALLOWS: Final = re.compile(r"\ballow\s+(?!127\.|::1\b)[\da-f]*[.:][\da-f.:/]+\s*;")
_READ_SCHEME: Final = "write proxy_set_header X-Forwarded-Proto $http_x_forwarded_proto;"
_READ_ADDRESS: Final = f"add set_real_ip_from {_OF_CLUSTERS}; real_ip_header X-Forwarded-For;"

RULES = RuleTable()


@RULES.add_for_services(
    "host-gateway",
    Severity.NOTE,
    "host-gateway",
    "Programs outside of containers do not run on every node.",
    "use the address of the machine that runs the program, or keep the service there with "
    "deploy.placement.constraints: [node.hostname == NODE]",
    in_deploy=lambda service: not service.is_pinned and not service.is_global,
)
def _host_gateway(service: ServicePart) -> FoundInService:
    for text, place in service.texts("extra_hosts"):
        if text.endswith("host-gateway") or re.search(_BRIDGE_GATEWAY, text):
            yield place, f"{text} is the node that runs the task, whichever that is"
    for place, text in _settings(service):
        if re.search(_BRIDGE_GATEWAY, text) and not _GIVES_TRUST.search(text):
            yield place, "172.17.0.1 is the node that runs the task, whichever that is"


@RULES.add(
    "trusted-range",
    Severity.NOTE,
    "Trust in the wrong address or scheme",
    "The networks of a cluster are not in 172.16.0.0/12. A program that trusts only that range "
    "turns its neighbours away, or takes its proxy's address for that of each visitor. An nginx "
    "with a domain must read the visitor's address and scheme from the proxy's headers. Variables, "
    "commands, labels, configs and the configuration files in mounted paths are searched.",
    f"trust {_OF_CLUSTERS} too; see docs/reference/networking.md#which-addresses-to-trust",
    in_deploy=True,
)
def _trusted_range(project: Project) -> Found:
    pools = (
        one
        for network in project.networks.values()
        for one in network.below("ipam").items("config")
    )
    kept = [subnet for pool in pools for subnet in _networks_in(pool.text("subnet"))]
    for service in project.services:
        texts = [(place, "it", text) for place, text in _settings(service)]
        files = list(_files(project, service))
        if service.below("x-stack").has("http"):
            yield from _of_nginx(files)
        for place, name, text in (*texts, *files):
            if trusted := _trusted_of_docker(text, kept):
                yield (
                    place,
                    f"{name} names {trusted}, where Docker's networks are, but not the cluster's",
                )


@RULES.add(
    "container-reference",
    Severity.NOTE,
    "Name of a container for the Docker Engine",
    "Containers are named after their tasks, so a program with the Docker socket does not find "
    "them by their former names. acme-companion does find the nginx-proxy of its own project.",
    "let it choose the container by a label, such as com.docker.swarm.service.name=STACK_SERVICE",
    in_deploy=True,
)
def _container_reference(project: Project) -> Found:
    stack = project.root.text("name")
    owners = {
        name: service
        for service in project.services
        for name in names_of_container(stack, service.name, service.text("container_name"))
    }
    programs = [program_of(service) for service in project.services]
    variables = [program.environment for program in programs]
    served = {role.variable for role in ROLES.values() if named_container(role, variables)}
    for service, program in zip(project.services, programs, strict=True):
        labels = service.below("labels")
        values = {name: labels.text(name) for name, _ in labels.children()}
        for section, key, name in references_in(program, values, owners):
            if key not in served and owners[name] is not service:
                place = service.below(section).at(key) if key else service.at(section)
                yield place, f"{service.name} may ask Docker for {name}, which gets another name"


def _settings(service: ServicePart) -> Iterator[tuple[KeyLocation, str]]:
    """Yield each variable and label with its name, and the command as one text."""
    for section in (service.below("environment"), service.below("labels")):
        for name, _ in section.children():
            yield section.at(name), f"{name}={section.text(name)}"
    yield service.at("command"), " ".join(word for word, _ in service.texts("command"))


def _files(project: Project, service: ServicePart) -> Iterator[tuple[KeyLocation, str, str]]:
    """Yield the mounted files and configs, each with its name and its text without comments."""
    paths = [
        (mount.place, mount.text("source"), is_of_project(mount, "source"))
        for mount in service.items("volumes")
        if mount.text("type") == "bind"
    ]
    for reference in service.items("configs"):
        config = project.root.below("configs").below(reference.text("source"))
        yield reference.place, "it", _COMMENT.sub("", config.text("content"))
        if config.has("file"):
            paths.append((reference.place, config.text("file"), True))
    for place, path, is_own in paths:
        for file, text in project.read_settings(path, is_of_project=is_own):
            yield place, file, _COMMENT.sub("", text)


def _of_nginx(files: list[tuple[KeyLocation, str, str]]) -> Found:
    """Yield the lines of an nginx behind the reverse proxy that take the proxy for the visitor."""
    knows_visitors = any("set_real_ip_from" in text for _, _, text in files)
    for place, name, text in files:
        if _OWN_SCHEME.search(text):
            effect = "which is http behind the proxy, so the site may redirect to itself"
            yield place, f"{name} has X-Forwarded-Proto $scheme, {effect}", _READ_SCHEME
        if _ALLOWS.search(text) and not knows_visitors:
            effect = "so it compares the proxy's address, and not the visitor's"
            yield place, f"{name} has allow without set_real_ip_from, {effect}", _READ_ADDRESS


def _trusted_of_docker(text: str, kept: list[ipaddress.IPv4Network]) -> str:
    """Return a range or trusted address of Docker's in a text that lacks the cluster's; else "".

    The subnets that the project declares are `kept` on a cluster.
    """
    if any(one.supernet_of(_FIRST_OF_CLUSTERS) for one in _networks_in(text)):
        return ""
    for line in text.splitlines():
        for network in _networks_in(line):
            is_trusted = network.num_addresses > 1 or _GIVES_TRUST.search(line)
            is_of_docker = network.subnet_of(_OF_DOCKER) and not network.subnet_of(_OF_AMAZON)
            if is_trusted and is_of_docker and not any(map(network.overlaps, kept)):
                return str(network).removesuffix("/32")
    return ""


def _networks_in(text: str) -> Iterator[ipaddress.IPv4Network]:
    for word in re.findall(_ADDRESS, text):
        with suppress(ValueError):
            yield ipaddress.IPv4Network(word, strict=False)
