"""``stack image``: pushes, lists and prunes the images in the cluster's built-in registry."""

import os

import click

from stack.console.command_context import pass_client, print_warnings
from stack.console.confirmation import confirm, yes_option
from stack.console.output.rows import table_columns
from stack.console.output.tables import Listing, age, list_options
from stack.console.terminal import say, show_progress
from stack.engine.client import EngineClient, repeated_if_changed
from stack.engine.local_engine import LocalEngine, find_local_engine
from stack.engine.payloads import Json
from stack.engine_api.well_known import CLEANUP_LABEL
from stack.engine_api.wording import SizeStyle, format_size
from stack.features.registry.blob_sender import short_digest
from stack.features.registry.push import check_server, push_images
from stack.translate.object_names import pinned_image

_COLUMNS = table_columns("Name=IMAGE", "Digest", "Size", "Pushed", "Author=BY", "Stacks=FOR STACKS")
_NODE_COLUMNS = {"Node": "NODE", "Images": "IMAGES", "Unused": "UNUSED", "Free": "FREE DISK"}

_LISTED_SIZE = SizeStyle({"MB": 10**6, "GB": 10**9}, ".1f", 1000)
"""Scripts read these sizes in the JSON output, and expect no other units."""


@click.group()
def image() -> None:
    """Manage images in the built-in registry.

    The managers store these images and every node can pull them, so you need no other registry.
    """


@image.command("push")
@click.argument("images", nargs=-1, required=True, metavar="IMAGE...")
@pass_client
def push(client: EngineClient, *, images: tuple[str, ...]) -> None:
    """Push images of the Docker Engine on this machine to the cluster.

    Only layers that the cluster lacks are sent. Prints each image with its digest.
    """
    check_server(client, images)
    engine = LocalEngine(find_local_engine(os.environ))
    for name, pushed in push_images(engine, client, list(images), show_progress).items():
        say(pinned_image(name, pushed.digest))


@image.command("ls")
@click.option("--nodes", "by_node", is_flag=True, help="Count the images on each node instead.")
@click.option("--all", "with_paths", is_flag=True, help="Also list the large paths of projects.")
@list_options
@pass_client
def ls(client: EngineClient, *, by_node: bool, with_paths: bool, listing: Listing) -> None:
    """List the images that were pushed to the cluster.

    With --nodes, UNUSED counts the images that 'stack image prune' would remove from the node,
    if registries still have those of earlier revisions.
    """
    if by_node:
        found = client.node_images()
        rows = found if listing.form == "json" else [_node_row(one) for one in found]
        listing.show(rows, _NODE_COLUMNS, "Node")
        if listing.form != "json":
            print_warnings(_problems(found))
        return
    images = client.pushed_images(with_paths=with_paths)
    now_s = client.now_s()
    rows = images if listing.form == "json" else [_row(one, now_s) for one in images]
    listing.show(rows, _COLUMNS, "Name")


@image.command("prune")
@click.option(
    "--automatic",
    type=click.Choice(["on", "off"]),
    help="Remove nothing now, but set whether nodes clean up by themselves, as they do by default.",
)
@yes_option
@pass_client
def prune(client: EngineClient, *, automatic: str | None, yes: bool) -> None:
    """Remove unused images from the built-in registry and all nodes.

    Images stay if a service or a container uses them, and if they were built or loaded on the node
    itself. Those of earlier revisions, and of removed services whose data is left, stay on a node
    only if it could not pull them again. Pushed images of services with a profile stay too.
    Containers of finished tasks are removed with their images; their logs are kept.

    Nodes remove the unneeded images that the cluster has brought by themselves. This command also
    removes unused images that were pulled by hand. Without a terminal, it needs --yes.
    """
    if automatic is not None:
        _set_cleanup(client, automatic)
        say(f"The automatic cleanup of images and build cache is {automatic}.")
        return
    unused = "the unused images of the built-in registry and of all nodes"
    confirm(f"Remove {unused}?", yes=yes, unnamed=[unused])
    found = client.prune_images()
    for one in found["Removed"]:
        say(f"pushed image {one['Name']} ({short_digest(one['Digest'])})")
    for node in found["Nodes"]:
        for name in node["Removed"]:
            say(f"{node['Node']}: {name}")
        for name in node.get("Spare") or ():
            say(f"{node['Node']}: kept for a rollback, as its registry does not offer it: {name}")
    freed = found["FreedBytes"] + sum(node["FreedBytes"] for node in found["Nodes"])
    say(f"{format_size(freed)} freed")
    print_warnings(_problems(found["Nodes"]))


@repeated_if_changed
def _set_cleanup(client: EngineClient, setting: str) -> None:
    cluster = client.cluster()
    labels = {**(cluster["Spec"].get("Labels") or {}), CLEANUP_LABEL: setting}
    client.update_cluster(cluster["Version"]["Index"], {**cluster["Spec"], "Labels": labels})


def _row(pushed: Json, now_s: float) -> Json:
    return {
        "Name": pushed["Name"],
        "Digest": short_digest(pushed["Digest"]),
        "Size": format_size(pushed["Size"], _LISTED_SIZE),
        "Pushed": age(pushed["PushedAt"], now_s),
        "Author": pushed["Author"],
        "Stacks": ", ".join(pushed.get("Stacks") or "*"),
    }


def _node_row(node: Json) -> Json:
    is_known = not node["Error"]
    return {
        "Node": node["Node"],
        "Images": node["Images"] if is_known else "-",
        "Unused": node["Unused"] if is_known else "-",
        "Free": format_size(node["FreeBytes"], _LISTED_SIZE) if node["FreeBytes"] else "-",
    }


def _problems(nodes: list[Json]) -> list[str]:
    return [f"{node['Node']}: {node['Error']}" for node in nodes if node["Error"]]
