"""Where our answers to the recorded requests of the error contract differ, and why."""

_OWN_DECODER = "The error for a malformed request is worded differently and names the field."
_OURS_IS_400 = "Invalid requests get status 400 in cases where Docker Swarm 20.10 returns 500."

DIFFERENCES: dict[str, str] = {
    "too old": "API versions below 1.24 are refused, whereas Docker 20.10 accepts 1.12.",
    "bad json": _OWN_DECODER,
    "empty body": _OWN_DECODER,
    "service update no version": _OWN_DECODER,
    "service update bad version": _OWN_DECODER,
    "filter bad json": _OWN_DECODER,
    "svc bad status": _OWN_DECODER,
    "svc insertDefaults bad": _OWN_DECODER,
    "failureaction bad": _OWN_DECODER,
    "rollback bad": _OURS_IS_400,
    "bad authfrom": _OURS_IS_400,
    "authfrom previous": _OURS_IS_400,
    "node filter bad role": _OURS_IS_400,
    "task bad desired": _OURS_IS_400,
    "logs no stream": _OURS_IS_400,
    "logs bad tail": _OURS_IS_400,
    "bad constraint2": _OURS_IS_400,
    "net bad subnet": _OURS_IS_400,
    "net create missing name": _OURS_IS_400,
    "net missing": "A missing network causes status 404, where Docker Swarm 20.10 returns 500.",
    "secret bad name": "The error for an invalid secret name gives a limit of 255 characters instead of 64.",
    "bad mount": "An invalid mount is refused as soon as you create the service.",
}
