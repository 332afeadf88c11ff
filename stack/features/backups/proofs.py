"""``stack volume prove``, and what ``stack volume ls`` says of proofs."""

from __future__ import annotations

from urllib.parse import quote

import click

from stack.console.command_context import pass_client
from stack.console.output.tables import age
from stack.console.volume_jobs import follow_job
from stack.engine.client import EngineClient
from stack.engine.payloads import Json

_LIMITS = {"healthy": "", "started": " (no health check)", "checksums": " (files only)"}


@click.command()
@click.argument("name", metavar="VOLUME")
@pass_client
def prove(client: EngineClient, name: str) -> None:
    """Prove now that the copies of a volume work, as the cluster does each night.

    All files of the copies are read. Then the service is started on a clone of the newest copy,
    without a network, until it is healthy. The exit code is 1 if that fails.
    """
    job = client.request("POST", f"/stackyard/volumes/{quote(name, safe='')}/prove")
    follow_job(client, name, job["ID"])


def proven(proof: Json | None, now_s: float) -> str:
    """Return when a proof last worked, and whether one has failed since."""
    if proof is None:
        return ""
    worked = "WorkedAt" in proof and age(proof["WorkedAt"], now_s) + _LIMITS[proof["Reached"]]
    if proof["Error"]:
        return f"FAILED {age(proof['At'], now_s)}; worked {worked or 'never'}"
    return str(worked)
