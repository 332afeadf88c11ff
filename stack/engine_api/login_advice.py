"""Says what helps if a registry wants a login, for the client's lookups and the nodes' pulls.

This module matches text of registries and the Docker Engine.
"""

_SIGNS = ("no basic auth credentials", "unauthorized", "access denied", "denied:")


def login_advice(error: str, *, is_sent: bool) -> str:
    """Return the next step after an error of a registry; "" if it is not about a login.

    Registries answer alike for an image that is private and for one that does not exist.
    """
    if not any(sign in error.lower() for sign in _SIGNS):
        return ""
    if is_sent:
        return "the login was refused: 'docker login' again, and deploy with --with-registry-auth"
    return "check the image's name, or 'docker login' and deploy with --with-registry-auth"
