"""Describes the certificates of the reverse proxy's routes, as the API reports them."""

import time
from typing import Final

from stack.engine.payloads import Json

_RENEW_OWN_S: Final = 14 * 86_400
"""A user's own certificate is reported this long before it expires, as nothing renews it."""


def certificate_problem(route: Json, now_s: float) -> str:
    """Return what is wrong with the certificate of a route, "" if nothing."""
    certificate = route["Certificate"]
    error = route["CertificateError"]
    why = f": {error}" if error else ""
    if route["NextAttempt"]:
        why += f"; {next_attempt_of(route)}"
    if certificate is None:
        return f"has no certificate yet{why}"
    if certificate["IsOwn"] and certificate["Expires"] < now_s + _RENEW_OWN_S:
        return "needs a newer certificate: give it with 'stack proxy up --certificate'"
    if certificate["Expires"] < now_s:
        return f"has an expired certificate{why}"
    is_late = error or certificate["RenewBy"] < now_s
    return f"has a certificate that was not renewed in time{why}" if is_late else ""


def next_attempt_of(route: Json) -> str:
    """Return the words that say when the failed order of a route's certificate is repeated."""
    at = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(route["NextAttempt"]))
    return f"the next attempt is at {at} UTC, or run 'stack proxy renew {route['Name']}'"


def expiry_of(route: Json) -> str:
    """Return when the certificate of a route ends, in UTC."""
    return time.strftime("%Y-%m-%d %H:%M", time.gmtime(route["Certificate"]["Expires"]))
