"""Reads the configuration of a front proxy from its container, which needs no shell for that.

This module matches text of the Docker Engine and its client.
"""

import base64
import functools
import posixpath
from typing import Final

from stack.errors import StackError
from stack.hosts.host import Host
from stack.user_files import MAX_FILE_BYTES

# Only a missing path is passed over: a file that cannot be read may have a login.
_EXISTS: Final = """
if ! problem=$(docker cp -L "$1:$2" - 2>&1 >/dev/null); then
    echo "$problem" | grep -qE 'Could not find the file|No such container:path' || fail "$problem"
    exit 0
fi
"""
_READ: Final = _EXISTS + """echo found; docker cp -L "$1:$2" - | tar -xO | head -c "$3" | base64"""
_LIST: Final = _EXISTS + """docker cp -L "$1:$2" - | tar -t --quoting-style=literal"""


class ContainerFiles:
    """Implements `proxy_rules.ProxyFiles`."""

    def __init__(self, host: Host, container_id: str) -> None:
        self._container_id = container_id
        self._run = functools.cache(host.run)

    def read(self, path: str) -> str | None:
        """Return the text of a file; None if there is no such file."""
        output = self._run(_READ, self._container_id, path, str(MAX_FILE_BYTES + 1))
        found, _, encoded = output.partition("\n")
        content = base64.b64decode(encoded)
        if len(content) > MAX_FILE_BYTES:
            raise StackError(f"{path} of the front proxy is too large: the limit is 1 MiB")
        return content.decode(errors="replace") if found else None

    def below(self, directory: str) -> list[str]:
        """Return the paths of all files in a directory and below it."""
        listed = self._run(_LIST, self._container_id, directory.rstrip("/")).splitlines()
        inside = (name.partition("/")[2] for name in listed if not name.endswith("/"))
        return [posixpath.join(directory, name) for name in inside if name]
