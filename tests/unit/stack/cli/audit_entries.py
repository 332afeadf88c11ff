"""Entries of the audit log as the API sends them."""

from typing import Any


def entry(**members: Any) -> dict[str, Any]:
    return {
        "ID": "a1",
        "At": "2026-11-30T21:00:01.5Z",
        "Who": "token ci",
        "Token": "t1",
        "Origin": "tcp 10.0.0.7",
        "Node": {"ID": "n1", "Hostname": "alpha"},
        "Action": "stack deploy",
        "Stack": "shop",
        "Revision": 3,
        "Changes": [change("shop_web", "nginx:2")],
        "LeftOut": 0,
        "Refusal": "",
        **members,
    }


def change(name: str, note: str = "") -> dict[str, str]:
    return {"Deed": "updated", "Kind": "service", "Name": name, "Note": note}
