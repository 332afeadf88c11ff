"""``stack secret`` and ``stack configs``: manage the files that services get from the cluster."""

import base64
from typing import Final

import click

from stack.cli.filters import FILE_KEYS, Wanted, filter_option
from stack.compose.source import read_standard_input
from stack.console.command_context import pairs, pass_client
from stack.console.confirmation import confirm, yes_option
from stack.console.files import read_bytes
from stack.console.option_groups import repeated_option, text_option
from stack.console.output import tables
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.payloads import FileKind, Json, Named
from stack.engine_api.project_files import archived_paths, shown_path
from stack.engine_api.wording import name_some

_SHOWN_PATHS: Final = 3
"""More paths would not fit a row of the table."""

_COLUMNS = {"ID": "ID", "Name": "NAME", "CreatedAt": "CREATED", "UpdatedAt": "UPDATED"}


def _group(kind: FileKind, name: str, summary: str) -> click.Group:
    """Make the command group of one kind; both have the same commands."""
    group = click.Group(name, help=summary)

    @group.command("ls", help=f"List {kind}s.")
    @filter_option(*FILE_KEYS)
    @tables.list_options
    @pass_client
    def ls(client: EngineClient, *, wanted: Wanted, listing: tables.Listing) -> None:
        rows = _rows(client.files(kind, wanted), client.now_s())
        has_files = any("ProjectFiles" in row for row in rows)
        more = {"ProjectFiles": "PROJECT FILES"} if has_files else {}
        listing.show([dict.fromkeys(more, "") | row for row in rows], _COLUMNS | more)

    @group.command(
        "create", help=f"Create a {kind} from FILE and print its ID.\n\nFILE '-' is standard input."
    )
    @click.argument("name")
    @click.argument("file")
    @repeated_option("-l, --label KEY=VALUE", "Label. Repeatable.", "labels")
    @text_option(
        "--template-driver TEXT",
        "Treat the content as a template that is rendered for each task: golang.",
    )
    @pass_client
    def create(
        client: EngineClient, name: str, file: str, labels: tuple[str, ...], template_driver: str
    ) -> None:
        content = read_standard_input() if file == "-" else read_bytes(file)
        request: Json = {
            "Name": name,
            "Labels": pairs("--label", labels),
            "Data": base64.b64encode(content).decode(),
        }
        if template_driver:
            request["Templating"] = {"Name": template_driver}
        say(client.create_file(kind, request))

    @group.command("inspect", help=f"Show {kind}s as JSON, as returned by the API.")
    @click.argument("names", nargs=-1, required=True, metavar="NAME...")
    @tables.object_format_option
    @pass_client
    def inspect(client: EngineClient, names: tuple[str, ...], *, form: str) -> None:
        tables.show_objects([client.file(kind, one) for one in names], form)

    @group.command("rm", help=f"Remove {kind}s that no service uses.")
    @click.argument("names", nargs=-1, required=True, metavar="NAME...")
    @yes_option
    @pass_client
    def rm(client: EngineClient, names: tuple[str, ...], *, yes: bool) -> None:
        confirm(f"Remove {', '.join(names)}? The content cannot be recovered.", yes=yes)
        for one in names:
            client.remove_file(kind, one)
            say(one)

    return group


secret = _group("secret", "secret", "Manage secrets.")
configs = _group(
    "config",
    "configs",
    "Manage configs, the files that services mount.",
)


def _rows(found: list[Named], now_s: float) -> list[dict[str, str]]:
    return sorted((_row(item, now_s) for item in found), key=lambda row: row["Name"])


def _row(item: Named, now_s: float) -> dict[str, str]:
    """Return the row of a secret or config; only one that holds project files has that column."""
    spec = item["Spec"]
    row = {
        "ID": item["ID"],
        "Name": str(spec["Name"]),
        "CreatedAt": tables.age(item.get("CreatedAt", ""), now_s),
        "UpdatedAt": tables.age(item.get("UpdatedAt", ""), now_s),
        "Driver": str((spec.get("Driver") or {}).get("Name", "")),
        "Labels": tables.label_list(spec.get("Labels")),
    }
    if paths := archived_paths(spec.get("Labels")):
        row["ProjectFiles"] = name_some(map(shown_path, paths), _SHOWN_PATHS)
    return row
