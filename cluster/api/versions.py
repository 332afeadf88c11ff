"""Says which versions of the Docker Engine API are served and offered.

All versions are served from 1.24 (old Traefik releases use no other) up to the newest one known
here, whatever the local engine serves. `cluster.engine.api_version` moves the paths that go to the
engine into its own versions.

Clients take the offered version for what the engine can do. So they are offered the engine's
version, but at least 1.44, the oldest that clients 29.0 to 29.2 speak. `engine_compatibility`
adapts their requests for engines that are older still.
"""

from cluster.engine.api_version import ApiVersion, version_in_path
from cluster.errors import InvalidArgument

NEWEST = ApiVersion(1, 52)
"""The newest version that is known here."""


OLDEST = ApiVersion(1, 24)
"""The oldest version served."""

LEAST_OFFERED = ApiVersion(1, 44)
"""The oldest version that is offered to clients as the newest one."""


class UnsupportedVersion(InvalidArgument):
    """The client uses a version that is not served.

    `is_plain` is set for clients so old that they expect the text without JSON.
    """

    def __init__(self, message: str, *, is_plain: bool = False) -> None:
        super().__init__(message)
        self.is_plain = is_plain


def common_version(engine: ApiVersion | None) -> ApiVersion:
    """Return the newest version that the engine serves too; None stands for an unknown engine."""
    return NEWEST if engine is None else max(OLDEST, min(NEWEST, engine))


def offered_version(engine: ApiVersion | None) -> ApiVersion:
    """Return the version that is offered to clients as the newest one, for an engine's version."""
    return max(LEAST_OFFERED, common_version(engine))


def check_version(text: str | None, offered: ApiVersion) -> ApiVersion:
    """Return the version of a response: that of the request's path, or `offered` without one.

    Raises:
        UnsupportedVersion: the version is newer than all that are known here, or too old.
    """
    if text is None:
        return offered
    version = version_in_path(text)
    if version > NEWEST:
        raise UnsupportedVersion(
            f"client version {text} is too new. Maximum supported API version is {NEWEST}"
        )
    if version < OLDEST:
        raise UnsupportedVersion(
            f"client version {text} is too old. Minimum supported API version is {OLDEST}, "
            "please upgrade your client to a newer version",
            is_plain=True,
        )
    return version
