"""``stack import``: writes compose files for a running stack; see `stack.translate.to_compose`."""

from pathlib import Path

import click

from stack.compose.yaml_output import write_yaml
from stack.console.command_context import pass_client, print_warnings
from stack.console.files import write_private
from stack.console.stack_or_services import refuse_service
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.errors import StackError, UsageError
from stack.translate.object_names import stack_label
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
@pass_client
def import_stack(client: EngineClient, stack: str, *, directory: Path) -> None:
    """Write compose files for a running stack of a Docker Swarm or of stackd.

    Contents of secrets cannot be read, so these become external. They are listed, as are settings
    that have no compose key. The files contain environment variables, so only you can read them.
    """
    services = client.services({"label": stack_label(stack)})
    if not services:
        refuse_service(client, stack, "import", "-o", str(directory), takes_stack=True)
        raise StackError(f"nothing found in stack: {stack}")
    imported = to_compose(
        stack,
        [service["Spec"] for service in services],
        client.networks(),
        {config["Spec"]["Name"]: config for config in client.files("config")},
    )
    files = {"docker-compose.yml": write_yaml(imported.compose).encode(), **imported.files}
    try:
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        if any(directory.iterdir()):
            raise UsageError(f"{directory}: directory not empty")
        for name, content in files.items():
            path = directory / name
            path.parent.mkdir(exist_ok=True)
            write_private(str(path), content)
            say(f"{path}")
    except OSError as error:
        raise UsageError(f"{directory}: {error.strerror}") from None
    secrets = [one["name"] for one in imported.compose.get("secrets", {}).values()]
    print_warnings(imported.notes)
    if secrets:
        say(f"secrets to create before deploying it to a new cluster: {', '.join(sorted(secrets))}")
