"""A compose service that runs on a schedule."""

from typing import Any

from tools.lab.cluster import lean


def job(script: str, **more: Any) -> dict[str, Any]:
    service = {key: value for key, value in lean().items() if key != "deploy"}
    return {**service, "entrypoint": ["sh", "-c", script], **more}
