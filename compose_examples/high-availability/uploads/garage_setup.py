"""Takes the steps for which Garage's manual has an administrator type commands.

It introduces the members to each other, gives each a place in the layout, and creates the bucket
and its key. It keeps running, because Garage remembers addresses, which change with each container,
and because a member on a new server has a new ID. The members serve requests without it.
"""

import contextlib
import json
import os
import time
import urllib.error
import urllib.request
from typing import Any

MEMBERS = ("garage-1", "garage-2", "garage-3")
BUCKET = "uploads"
PERIOD_S = 3
TIME_LIMIT_S = 5
SPREAD_S = 15
"""All members hear of a change within this time."""
CAPACITY_BYTES = 100 * 10**9
"""This is a weight and no limit: each of three members has every object."""


def main() -> None:
    last_state = ""
    while True:
        try:
            state = set_up()
        except urllib.error.HTTPError as error:
            state = f"Garage refuses {error.url}: {error.read().decode()}"
        except OSError as error:
            state = f"a member does not answer: {error}"
        if state != last_state:
            print(state)
        last_state = state
        time.sleep(PERIOD_S)


def set_up() -> str:
    ids = running_members()
    for member in ids:
        connect(member, ids)
    if missing := [member for member in MEMBERS if member not in ids]:
        return f"waiting for {', '.join(missing)}"
    layouts = {member: call(member, "GetClusterLayout") for member in MEMBERS}
    newest = max(MEMBERS, key=lambda member: layouts[member]["version"])
    update_layout(newest, layouts[newest], ids)
    retire_replaced_member(newest)
    # A member on a new server may not have heard of the bucket yet.
    if not any(has_bucket(member) for member in MEMBERS):
        call(newest, "CreateBucket", {"globalAlias": BUCKET})
    allow_key(newest)
    return "all members are set up"


def running_members() -> dict[str, str]:
    """Return the ID of each member that answers."""
    ids = {}
    for member in MEMBERS:
        try:
            (ids[member],) = call(member, "GetNodeInfo?node=self")["success"]
        except urllib.error.HTTPError:
            raise
        except OSError:
            continue
    return ids


def connect(member: str, ids: dict[str, str]) -> None:
    connected = {node["id"] for node in call(member, "GetClusterStatus")["nodes"] if node["isUp"]}
    if missing := [f"{ids[name]}@{name}:3901" for name in ids if ids[name] not in connected]:
        call(member, "ConnectClusterNodes", missing)


def update_layout(member: str, layout: dict[str, Any], ids: dict[str, str]) -> None:
    assigned = {role["id"] for role in layout["roles"]}
    if assigned == set(ids.values()):
        return
    roles = [
        {"id": ids[name], "zone": name, "capacity": CAPACITY_BYTES, "tags": []} for name in ids
    ]
    roles += [{"id": former, "remove": True} for former in assigned.difference(ids.values())]
    version = layout["version"] + 1
    call(member, "UpdateClusterLayout", {"roles": roles})
    call(member, "ApplyClusterLayout", {"version": version})


def retire_replaced_member(member: str) -> None:
    """Let Garage finish a change of layout without the member that will never confirm it."""
    history = call(member, "GetClusterLayoutHistory")
    if all(layout["status"] != "Draining" for layout in history["versions"]):
        return
    version = history["currentVersion"]
    if history["minAck"] < version:
        call(member, "ClusterLayoutSkipDeadNodes", {"version": version, "allowMissingData": False})
        time.sleep(SPREAD_S)
        call(member, "LaunchRepairOperation?node=*", {"repairType": "tables"})  # or in ten minutes


def has_bucket(member: str) -> bool:
    return any(BUCKET in bucket["globalAliases"] for bucket in call(member, "ListBuckets"))


def allow_key(member: str) -> None:
    key_id = os.environ["S3_KEY_ID"]
    bucket = call(member, f"GetBucketInfo?globalAlias={BUCKET}")
    if any(key["accessKeyId"] == key_id for key in bucket["keys"]):
        return
    if all(key["id"] != key_id for key in call(member, "ListKeys")):
        call(
            member, "ImportKey", {"accessKeyId": key_id, "secretAccessKey": os.environ["S3_SECRET"]}
        )
    permissions = {"read": True, "write": True}
    grant = {"bucketId": bucket["id"], "accessKeyId": key_id, "permissions": permissions}
    call(member, "AllowBucketKey", grant)


def call(member: str, operation: str, body: object = None) -> Any:
    request = urllib.request.Request(
        f"http://{member}:3903/v2/{operation}",
        data=None if body is None else json.dumps(body).encode(),
        headers={"Authorization": f"Bearer {os.environ['GARAGE_ADMIN_TOKEN']}"},
    )
    with urllib.request.urlopen(request, timeout=TIME_LIMIT_S) as response:
        return json.load(response)


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):  # the stop signal
        main()
