"""Reads which code this daemon's package holds, for the node's description in `worker_role`."""

import functools
import json
import sys
from pathlib import Path

from stack.engine_api.code_feature import code_feature


@functools.cache
def package_features() -> tuple[str, ...]:
    """Return the feature that names the package's code; none without a package."""
    try:
        release = json.loads(Path(sys.prefix).with_name("release.json").read_bytes())
        return (code_feature(release["code"]),)
    except OSError, ValueError, LookupError, TypeError:
        return ()
