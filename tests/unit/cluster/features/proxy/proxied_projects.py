"""Projects with domains, and the nodes and certificates that they need."""

import json
from pathlib import Path
from typing import Any

from tests.unit.cluster.rules.shop_project import Shop
from tools.lab.host import run
from tools.support.builders import make_node

UP = ("proxy", "up", "--detach", "--resolve-image", "never")


async def add_nodes(shop: Shop, *roles: str) -> None:
    """Add nodes that can run the proxy."""
    for role in roles:
        name = f"added{len(shop.state.nodes)}"
        node = make_node(name, role=role)
        await shop.node.store().update(lambda tx, node=node: tx.create(node))


def own_certificate(path: str, name: str) -> None:
    """Write a certificate for a domain, with its key."""
    made = run(
        "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
        "-days", "90", "-subj", f"/CN={name}", "-addext", f"subjectAltName=DNS:{name}",
        "-keyout", "-",
    )  # fmt: skip
    Path(path).write_text(made.stdout)


def project(**services: object) -> str:
    made = {name: {"image": "i", "x-stack": {"http": http}} for name, http in services.items()}
    return json.dumps({"services": made})


def spec(name: str) -> dict[str, Any]:
    return {"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": "i"}}}
