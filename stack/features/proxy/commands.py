"""``stack proxy``: manages the reverse proxy that serves domains over HTTPS.

`stack.features.proxy.rules` makes its stack, and `stack.features.proxy.probe` tests its domains.
"""

import ipaddress
import re
import ssl
from pathlib import Path
from typing import Any, Final

import click
from msgspec.structs import replace

from stack.check.refusals import translated
from stack.compose.loader import load
from stack.compose.source import Source, SourceFile
from stack.console.command_context import pass_client, print_warnings
from stack.console.confirmation import confirm, yes_option
from stack.console.files import read_text
from stack.console.image_options import ImageOptions, StackPinning, image_options
from stack.console.option_groups import option_group
from stack.console.output.deploy_output import Output, output_option
from stack.console.output.tables import Listing, list_options
from stack.console.stack_removal import remove_stacks
from stack.console.terminal import say
from stack.console.wait_options import waiting_options
from stack.deploy.deployment import Deployment, DeployOptions
from stack.deploy.events import WarningEvent
from stack.deploy.options import WaitOptions
from stack.deploy.poller import Poller
from stack.deploy.waiting.proxy_delivery import wait_for_files
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.dns_challenge import parse_dns_settings
from stack.engine_api.proxy import (
    ACCOUNT_LINE,
    INCOMPATIBLE,
    ON_MANAGERS,
    OUTDATED,
    REPLACE_PROXY,
    SERVICE,
    STACK,
    UP_AGAIN,
)
from stack.errors import StackError, TimedOut, UsageError
from stack.features.proxy.certificates import expiry_of, next_attempt_of
from stack.features.proxy.kept_options import ALL, dropped_values, earlier_options, kept_options
from stack.features.proxy.outages import is_only_noted, outage_of
from stack.features.proxy.port_holders import port_holders, refuse_holders, waiting_warnings
from stack.features.proxy.probe import problems_of
from stack.features.proxy.rules import (
    IMAGE,
    LOCAL_CA,
    ProxyOptions,
    allows_pauses,
    proxy_project,
)
from stack.help_layout import SectionedCommand
from stack.user_files import readable_copy

_STOP_TIMEOUT_S: Final = 60.0
"""How long ``stack proxy down`` waits for the tasks, which get 40 s to finish open requests."""

_COLUMNS = {"Address": "ADDRESS", "Target": "TARGET", "Issuer": "ISSUER", "Expires": "EXPIRES"}


_RENEW_TIMEOUT_S: Final = 300.0
"""How long ``stack proxy renew`` waits. An order may take two minutes, and follow another one."""


def _flag(name: str) -> str:
    """Return a member of `ProxyOptions` as the command line spells it, without the dashes."""
    return name.replace("_", "-")


def _repeated(flag: str, metavar: str, text: str) -> Any:
    return click.option(flag, multiple=True, metavar=metavar, help=f"{text} Repeatable.")


def _given_options(**values: Any) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value not in (None, ())}


@click.group()
def proxy() -> None:
    """Manage the built-in HTTPS reverse proxy.

    It gets a TLS certificate for each domain in 'x-stack: {http: DOMAIN}', and forwards its
    requests to the service. 'stack proxy' alone is 'stack proxy status'.
    """


@proxy.command(
    "up",
    cls=SectionedCommand,
    sections={
        "Options": "--email --dns --behind --constraint --standby --reset",
        "Certificates that are not from Let's Encrypt": "--certificate --ca*",
        "Image": "--image --resolve-image --with-registry-auth",
        "Waiting": "--detach --timeout --stable --output",
    },
)
@option_group(
    "given",
    _given_options,
    click.option(
        "--email", metavar="ADDRESS", help="Your email address, for the certificate authority."
    ),
    click.option(
        "--ca",
        metavar="URL",
        help=f"ACME directory of the certificate authority, or '{LOCAL_CA}' for a private one, "
        "which browsers do not trust. Default: Let's Encrypt.",
    ),
    click.option(
        "--dns",
        metavar="FILE",
        help="File with the PROVIDER, ZONES and credentials of your DNS, for certificates of "
        "wildcards and private networks.",
    ),
    click.option("--ca-root", metavar="FILE", help="Root certificate of --ca."),
    click.option(
        "--ca-account",
        metavar="FILE",
        help="File with KEY_ID:HMAC_KEY, if --ca requires external account binding.",
    ),
    _repeated("--certificate", "FILE", "Your own certificate, with chain and key in one PEM file."),
    _repeated("--behind", "CIDR", "Load balancer addresses trusted to report client IPs."),
    _repeated("--header", "NAME", "Forward this header despite a '_' or '.'; may end in *."),
    _repeated("--constraint", "EXPRESSION", f"Where to run. Default: {ON_MANAGERS}."),
    click.option("--image", metavar="IMAGE", help=f"Image of Caddy. Default: {IMAGE}."),
)
@click.option(
    "--reset",
    multiple=True,
    type=click.Choice([*map(_flag, ProxyOptions._fields), ALL]),
    metavar="OPTION",
    help=f"Return an option, such as 'behind', or '{ALL}' to the default. Repeatable.",
)
@click.option(
    "--standby",
    is_flag=True,
    help="Start although a service publishes port 80 or 443, and take each port when it is free.",
)
@waiting_options
@image_options
@output_option
@pass_client
def up(
    client: EngineClient,
    *,
    given: dict[str, Any],
    reset: tuple[str, ...],
    standby: bool,
    waiting: WaitOptions,
    images: ImageOptions,
    output: Output,
) -> None:
    """Deploy or update the reverse proxy.

    It is Caddy on ports 80 and 443, and runs as the stack stackyard-entry, on two nodes if there
    are two. Options that you leave out keep their earlier values. A repeatable option that
    you give replaces all its earlier values.
    """
    with output.showing_errors():
        _check(ProxyOptions(**given))
        services = client.services()
        deployed = next((one for one in services if one["Spec"]["Name"] == SERVICE), None)
        earlier = earlier_options(client, deployed, reset)
        kept = kept_options(earlier, given, [one.replace("-", "_") for one in reset])
        options = ProxyOptions(**kept, **given)
        found = client.proxy(options.constraint)
        replicas = found["PossibleReplicas"]
        if not replicas:
            raise StackError(
                f"no active node matches {', '.join(options.constraint)}: change --constraint"
            )
        holders = port_holders(services)
        if not (standby or found["AwaitedPorts"]):
            refuse_holders(holders)
        if kept:
            flags = ", ".join(f"--{_flag(name)}" for name in kept)
            say(f"Keeping the earlier {flags}; --reset returns an option to its default.", err=True)
        for text in dropped_values(earlier, given):
            output.show(WarningEvent(message=text))
        content = proxy_project(options, found["ClusterID"], replicas)
        source = Source((SourceFile("stack proxy up", content),), str(Path.cwd()), {})
        wanted = translated(load(source, STACK, ()))
        wanted = replace(wanted, tree=None)  # messages must not name lines of this generated file
        choices = DeployOptions(images=StackPinning(images, client), waiting=waiting)
        Deployment(client, wanted, output.show, choices, output.poller()).run()
        for text in waiting_warnings(holders):
            output.show(WarningEvent(message=text))
        if not allows_pauses(options.image):
            text = (
                f"the tag of {options.image} names no release of Caddy as new as {IMAGE}, so the "
                "proxy may end a stream, upload or download whose client is silent for a minute"
            )
            output.show(WarningEvent(message=text))
    output.end(is_detached=waiting.is_detached)


def _check(options: ProxyOptions) -> None:
    """Refuse given options that Caddy would fail with, and braces, its mark of placeholders."""
    if options.ca != LOCAL_CA and not options.ca.startswith("https://"):
        raise UsageError(f"--ca {options.ca}: give a URL with https://, or {LOCAL_CA}")
    if {"{", "}"} & {*options.ca, *options.email}:
        raise UsageError("--ca and --email cannot contain braces")
    for text in options.header:
        if not re.fullmatch(r"[A-Za-z0-9-]*[_.][\w.-]*\*?", text, re.ASCII):
            raise UsageError(f"--header {text}: only for names with '_' or '.', like api_key")
    for text in options.behind:
        try:
            ipaddress.ip_network(text)
        except ValueError:
            raise UsageError(f"--behind {text}: write it like 10.0.0.0/24") from None
    _check_files(options)


def _check_files(options: ProxyOptions) -> None:
    for file in filter(None, (options.ca_root, *options.certificate)):
        read_text(str(file))  # it is stored as it is, and OpenSSL passes over a part in UTF-16
    if options.ca_account:
        _check_account(str(options.ca_account))
    if options.dns:
        _check_dns(str(options.dns))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    path = str(options.ca_root)
    wanted = "a certificate"
    try:
        if path:
            with readable_copy(path) as root:
                context.load_verify_locations(root)
        for path in map(str, options.certificate):
            wanted = "a certificate and its key without a password"
            with readable_copy(path) as chain, readable_copy(path) as key:
                context.load_cert_chain(chain, key, password="")
    except OSError as error:
        reason = f"needs {wanted}, in PEM" if isinstance(error, ssl.SSLError) else error.strerror
        raise UsageError(f"{path}: {reason}") from None


def _check_dns(path: str) -> None:
    try:
        parse_dns_settings(read_text(path))
    except ValueError as error:
        raise UsageError(f"--dns {path}: {error}") from None


def _check_account(path: str) -> None:
    """Refuse a file that has no credentials; the message must not quote its content."""
    if not re.fullmatch(ACCOUNT_LINE, read_text(path), re.ASCII):
        raise UsageError(
            f"--ca-account {path}: write one line KEY_ID:HMAC_KEY, with the key in base64url as the"
            " certificate authority shows it"
        )


@proxy.command("status")
@list_options
@pass_client
def status(client: EngineClient, *, listing: Listing) -> int:
    """Show the domains and their certificates.

    Each domain is tested from this machine. The exit code is 1 if something is wrong.
    """
    found = client.proxy()
    problems = problems_of(client, found)
    rows = [_row(route, texts) for route, texts in zip(found["Routes"], problems, strict=True)]
    if found["Nodes"] and listing.form == "table" and not listing.quiet:
        say(f"The reverse proxy runs on {', '.join(found['Nodes'])}.")
        for port in found["AwaitedPorts"]:
            say(f"It waits for port {port}, which another service still publishes.")
    listing.show(rows, _COLUMNS, "Address")
    if found.get("IsIncompatible"):  # a manager of 0.7.0 does not send it
        raise StackError(f"{INCOMPATIBLE}: {REPLACE_PROXY}")
    warn_if_outdated(found)
    print_warnings(dict.fromkeys(text for texts in problems for text in texts))
    noted = filter(is_only_noted, found["Routes"])
    print_warnings(dict.fromkeys(f"{route['Name']} {outage_of(route)}" for route in noted))
    if not found["Nodes"]:
        remedy = (
            f"see why with 'stack ps {STACK}'" if found["IsDeployed"] else "run 'stack proxy up'"
        )
        raise StackError(f"the reverse proxy is not running: {remedy}")
    return 1 if any(problems) else 0


def warn_if_outdated(found: Json) -> None:
    """Advise to replace the proxy if a response of ``GET /stackyard/entry`` calls for that."""
    if found.get("IsOutdated"):  # a manager of 0.7.0 does not send it
        print_warnings([f"{OUTDATED}: {UP_AGAIN}"])


def _row(route: Json, problems: list[str]) -> Json:
    certificate = route["Certificate"]
    if route["Redirect"]:
        target = f"redirect to {route['Redirect']}"
    else:
        target = f"{route['Service']}:{route['Port']}"
    return {
        **route,
        "Address": f"https://{route['Name']}{route['Path']}",
        "Target": target,
        "Issuer": certificate["Issuer"] if certificate else "",
        "Expires": expiry_of(route) if certificate else "",
        "Problems": problems,
    }


@proxy.command("renew")
@click.argument("domain")
@pass_client
def renew(client: EngineClient, domain: str) -> None:
    """Order a certificate with a new key for DOMAIN now.

    Use it after you have fixed what made an order fail, or to replace a revoked certificate or a
    leaked key. The command waits for the result. It refuses to exceed the limits of Let's Encrypt:
    five failed validations in an hour, and five certificates in a week.
    """
    name = domain.lower().removesuffix(".")
    client.request("POST", "/stackyard/entry/renew", query={"domain": name})
    route = _renewed_route(client, name)
    if error := route["CertificateError"]:
        raise StackError(f"{name} has got no new certificate: {error}; {next_attempt_of(route)}")
    for node in wait_for_files(client, _RENEW_TIMEOUT_S, Poller()):
        print_warnings(
            [f"{node} is down: if the reverse proxy still runs there, it has the old key"]
        )
    say(f"{name} has a new certificate and key, valid until {expiry_of(route)} UTC")


def _renewed_route(client: EngineClient, name: str) -> Json:
    """Wait until the requested order for a domain has ended, and return one of its routes."""
    route: Json = {}

    def has_ended() -> bool:
        nonlocal route
        route = next((one for one in client.proxy()["Routes"] if one["Name"] == name), {})
        if not route:
            raise StackError(f"no service has the domain {name} any more")
        return not route["IsRenewing"]

    late = TimedOut(f"the order for {name} has not ended yet: 'stack proxy' will show its result")
    Poller().wait_until(has_ended, lambda: late, _RENEW_TIMEOUT_S)
    return route


@proxy.command("root")
@pass_client
def root(client: EngineClient) -> None:
    """Print the root certificate of '--ca local'.

    Browsers and other clients that you give it to trust the cluster's certificates.
    """
    pem = client.proxy()["LocalRoot"]
    if not pem:
        raise StackError(
            "the cluster has no local authority: 'stack proxy up --ca local' makes one"
        )
    click.echo(pem, nl=False)


@proxy.command("down")
@yes_option
@pass_client
def down(client: EngineClient, *, yes: bool) -> None:
    """Remove the reverse proxy and its options.

    The managers keep the certificates that they have ordered.
    """
    confirm("Remove the reverse proxy, so that no domain is served any more?", yes=yes)
    remove_stacks(client, (STACK,), timeout_s=_STOP_TIMEOUT_S, yes=True, wait_s=0.0)
