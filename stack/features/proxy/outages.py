"""Words what the managers know of a domain that does not answer, or may fail."""

from stack.engine.payloads import Json


def outage_of(route: Json) -> str:
    """Return what follows the name of a route's domain; "" if the managers see no outage."""
    outage = route.get("Outage")
    return f"{outage['Effect']}, as {route['Service']} {outage['Reason']}" if outage else ""


def is_only_noted(route: Json) -> bool:
    """Whether a route has an outage that may be intended, and therefore fails no command."""
    return "Outage" in route and route["Outage"]["Severity"] == "note"
