"""``stack import``: writes compose files for a running stack; see `stack.translate.to_compose`."""

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from stack.compose.yaml_output import write_yaml
from stack.console.command_context import pass_client, print_warnings
from stack.console.files import write_private
from stack.console.stack_or_services import refuse_service
from stack.console.terminal import say
from stack.deploy.poller import Poller
from stack.deploy.secrets.swarm_secrets import (
    READER_IMAGE,
    create_secrets,
    is_readable,
    read_values,
)
from stack.engine.client import EngineClient
from stack.errors import StackError, UsageError
from stack.translate.to_compose import to_compose


@click.command("import")
@click.argument("stack")
@click.option(
    "-o",
    "--out",
    "directory",
    required=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="New or empty directory for docker-compose.yml and the contents of configs.",
)
@click.option(
    "--secrets",
    "copies_secrets",
    is_flag=True,
    help="Also create the stack's secrets, with their values from the Swarm, in a Stackyard "
    "cluster. The values are written to no file.",
)
@click.option(
    "--to",
    "target",
    metavar="HOST",
    help="The cluster for --secrets, written as for -H. Default: the one that stack uses "
    "without -H.",
)
@click.option(
    "--reader-image",
    metavar="IMAGE",
    help="Image of the temporary service with which --secrets reads the values; it needs sleep, "
    f"cat and wc. Default: {READER_IMAGE}.",
)
@pass_client
def import_stack(
    client: EngineClient,
    stack: str,
    *,
    directory: Path,
    copies_secrets: bool,
    target: str | None,
    reader_image: str | None,
) -> None:
    """Write compose files for a running stack of a Docker Swarm or of stackd.

    Secrets become external. Those that --secrets has not copied are listed, as are settings that
    have no compose key. The files contain environment variables, so only you can read them.
    """
    if (target or reader_image) and not copies_secrets:
        raise UsageError("--to and --reader-image need --secrets")
    services = client.stack_services(stack)
    if not services:
        refuse_service(client, stack, "import", "-o", str(directory), takes_stack=True)
        raise StackError(f"nothing found in stack: {stack}")
    client.check_sees_values(stack, f"import {stack}")
    imported = to_compose(
        stack,
        [service["Spec"] for service in services],
        client.networks(),
        {config["Spec"]["Name"]: config for config in client.files("config")},
    )
    files = {"docker-compose.yml": write_yaml(imported.compose).encode(), **imported.files}
    secrets = {one["name"] for one in imported.compose.get("secrets", {}).values()}
    with _explained(directory):
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        if any(directory.iterdir()):
            raise UsageError(f"{directory}: directory not empty")
    if copies_secrets:  # before the files, so that the command can be repeated after a failure
        with EngineClient.at(target) as cluster:
            secrets -= _copy_secrets(client, cluster, secrets, reader_image or READER_IMAGE)
    with _explained(directory):
        for name, content in files.items():
            path = directory / name
            path.parent.mkdir(exist_ok=True)
            write_private(str(path), content)
            say(f"{path}")
    print_warnings(imported.notes)
    if secrets:
        say(f"secrets to create before deploying it to a new cluster: {', '.join(sorted(secrets))}")


@contextmanager
def _explained(directory: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise UsageError(f"{directory}: {error.strerror}") from None


def _copy_secrets(
    swarm: EngineClient, cluster: EngineClient, names: Collection[str], image: str
) -> set[str]:
    """Copy the secrets with these names, and return the names of those that the cluster now has."""
    address = cluster.endpoint.url
    if swarm.is_stackd():
        raise UsageError(
            f"--secrets reads from a Docker Swarm, and {swarm.endpoint.url} is Stackyard: name a "
            "manager of the Swarm with -H"
        )
    if not cluster.is_stackd():
        raise UsageError(f"--secrets: {address} is no Stackyard cluster: name one with --to HOST")
    cluster.files("secret")  # a cluster that refuses this need not wait for the values
    readable = []
    for secret in swarm.files("secret"):
        name = secret["Spec"]["Name"]
        if name in names and is_readable(secret):
            readable.append(secret)
        elif name in names:
            print_warnings([f"secret {name} is not copied, as it has a driver or is a template"])
    values = read_values(swarm, readable, image, Poller()) if readable else {}
    created = create_secrets(cluster, readable, values)
    for name in sorted(values):
        say(f"secret {name}: {'copied to' if name in created else 'already in'} {address}")
    return set(values)
