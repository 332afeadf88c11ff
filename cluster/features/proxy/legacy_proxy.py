"""Sends files to a proxy of an earlier release, whose directory only its container can write.

The module can be removed once an upgrade may require ``stack proxy up``, which replaces that proxy.
"""

import io
import tarfile
from functools import partial
from typing import Final

import msgspec

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import Unavailable
from cluster.model.messages.container_request import ContainerRequest
from cluster.model.nodes.node import Node
from stack.engine_api.proxy import DIRECTORY

# This script unpacks an archive whose routes are in a new directory, $0. If the last member, .end,
# has arrived, it points the link `routes` there. It keeps the previous directory of routes, because
# requests that have followed the link a moment ago still use it.
_UNPACK: Final = f"""cd {DIRECTORY}; mkdir -p storage $0; tar -xom; [ -e $0/.end ]
ln -sfn $0 link; old=$(readlink routes || :); mv -T link routes
for one in routes.*; do [ $one = $0 ] || [ $one = "$old" ] || rm -rf $one; done; echo written"""


async def send(
    requests: NodeRequests, node: Node, container_id: str, files: dict[str, bytes | None], tag: str
) -> None:
    """Unpack all routes and the changed files in the proxy's container, with one exec.

    The content of a file is None if it has not changed. `tag` must be new for each call.
    """
    archive = _archive(files, tag)
    command = ["sh", "-ec", _UNPACK, f"routes.{tag}"]
    body = msgspec.json.encode({"Cmd": command, "AttachStdin": True, "AttachStdout": True})
    headers = (("Content-Type", "application/json"),)
    post = partial(ContainerRequest, method="POST", container_id=container_id, headers=headers)
    made = await requests.exchange(node, post(action="exec", body=body))
    exec_id = msgspec.json.decode(made, type=dict[str, str]).get("Id", "")
    start = post(action="start", exec_id=exec_id, body=b"{}", upgrade="tcp", has_stream=True)
    if b"written" not in await requests.exchange(node, start, archive):
        raise Unavailable("the image of the proxy needs the programs of busybox")


def _archive(files: dict[str, bytes | None], tag: str) -> bytes:
    """Return a tar archive with all routes in `routes.TAG`, and other files that have content."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for path, content in (*files.items(), ("routes/.end", b"")):
            if path.startswith("routes/"):
                member = tarfile.TarInfo(f"routes.{tag}/{path.removeprefix('routes/')}")
            elif content:
                member = tarfile.TarInfo(path)
            else:
                continue
            member.size = len(content or b"")
            archive.addfile(member, io.BytesIO(content or b""))
    return packed.getvalue()
