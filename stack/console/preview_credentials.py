"""Finds the credentials inside a directory that a preview mounts, for `preview_leaks`.

Most of what git ignores there is build output or a cache, which a preview needs. So only the name
can tell that an ignored file is a credential.
"""

import posixpath
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from stack.project_files.disk import ProjectDisk

_FILE: Final = re.compile(
    r"\.env(\..+)?|.+\.(env|key|pem|p12|pfx|jks)|id_(rsa|ecdsa|ed25519)"
    r"|(.*[-_.])?(secret|credential|password|htpasswd)s?(\.(txt|json|ya?ml|toml|ini))?"
    r"|\.npmrc|acme\.json|local_settings\.py|wp-config\.php"
)
_DIRECTORY: Final = re.compile(r"\.?(secrets|credentials|certs|keys|letsencrypt|ssh|aws)")


def ignored_credentials(disk: ProjectDisk, directory: str) -> Iterator[str]:
    """Yield the relative paths of the ignored files and directories that are named as credentials.

    The path is "" for the directory itself. Of an ignored directory with another name, only the
    files at its top count, as installed libraries have many sample keys further down.
    """
    for path in disk.ignored_in(directory):
        place = Path(directory, path)
        if _is_credential(place):
            yield path
            continue
        with suppress(OSError):  # it is a file, or the deployment cannot read it either
            files = sorted(one for one in place.iterdir() if one.is_file())
            yield from (posixpath.join(path, one.name) for one in files if _is_credential(one))


def _is_credential(place: Path) -> bool:
    """Whether something has such a name, and is not empty."""
    name = place.name.lower()
    try:
        if place.is_dir():
            return bool(_DIRECTORY.fullmatch(name)) and any(place.iterdir())
        return bool(_FILE.fullmatch(name)) and place.stat().st_size > 0
    except OSError:
        return False
