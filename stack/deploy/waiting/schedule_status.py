"""Describes the schedule of a cron job, as the API has it in the member ``Schedule``."""

from stack.engine.payloads import Json, Service


def is_scheduled(service: Service) -> bool:
    """Whether the cluster starts the tasks of a service at their times, and no deployment does."""
    return "Runs" in (service.get("Schedule") or {})


def schedule_line(service: Service) -> str:
    """Return the next run and how the last one went; "" for a service without a schedule."""
    schedule = service.get("Schedule")
    if not schedule:
        return ""
    parts = [f"schedule {' '.join(schedule['Expression'].split())}", schedule["Note"]]
    if schedule.get("NextAt"):
        parts.append(f"next run {moment(schedule['NextAt'])}")
    runs = schedule.get("Runs") or []
    parts += [f"running since {moment(r['StartedAt'])}" for r in runs if r["Outcome"] == "running"]
    if trouble := schedule.get("Trouble"):
        parts.append(f"run of {moment(trouble['DueAt'])} {outcome(trouble)}")
    elif schedule.get("SucceededAt"):
        parts.append(f"last completed {moment(schedule['SucceededAt'])}")
    return "; ".join(filter(None, parts))


def outcome(run: Json) -> str:
    """Return how a run ended, and why."""
    return ": ".join(filter(None, (run["Outcome"], " ".join(run["Reason"].split()))))


def moment(timestamp: str) -> str:
    """Return a time of the API in whole seconds; "" stays as it is."""
    if not timestamp:
        return timestamp
    whole_seconds = timestamp[: len("YYYY-MM-DDThh:mm:ss")]
    return f"{whole_seconds.replace('T', ' ')} UTC"
