"""Decodes requests to create or update secrets and configs; the data is base64, as in Docker.

Invalid members raise `InvalidArgument`.
"""

from typing import Any

import msgspec

from cluster.api.payloads.decoding import convert_tree
from cluster.commands.files import FileSpec, kind_of
from cluster.engine.api_version import ApiVersion
from cluster.errors import InvalidArgument

_TEMPLATING_SINCE = ApiVersion(1, 37)


def check_templating(spec: FileSpec, version: ApiVersion) -> None:
    """Reject a template from a client whose version of the API does not have them, as Docker does.

    Raises:
        InvalidArgument: the version is older than the member `Templating`.
    """
    if spec.templating is not None and version < _TEMPLATING_SINCE:
        raise InvalidArgument(
            f"Templating: {kind_of(spec)} templating is not supported on the specified API "
            f"version: {version}; it takes {_TEMPLATING_SINCE}"
        )


def file_spec_of[S: FileSpec](tree: Any, kind: type[S]) -> S:
    """Return the spec of a secret or config from plain values."""
    spec = convert_tree(tree, kind)
    return spec if spec.labels else msgspec.structs.replace(spec, labels=None)
