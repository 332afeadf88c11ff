"""Reads one cookie from a ``Cookie`` header, even if others in it are invalid.

Browsers also send cookies that other programs at the same address have set, and `http.cookies`
drops all of them if it finds one invalid, such as JSON.
"""


def cookie_value(header: str, name: str) -> str:
    """Return a cookie's value in a ``Cookie`` header, "" if it is not there."""
    for part in header.split(";"):
        key, _, value = part.partition("=")
        if key.strip() == name:
            return value.strip()
    return ""
