"""A service that keeps notes in a mounted SQLite file, and never closes it, in the image of tests."""

from tools.lab.cluster import idle, wait_for
from tools.lab.host import ROOT
from tools.workloads.checkouts import Checkout, Json

PROGRAM = (ROOT / "tools/applications/image_files/notes.py").read_text()
ADDRESS = "http://127.0.0.1:8000"


def notes_service(
    *volumes: str | Json, database: str = "/srv/db.sqlite3", **deploy: object
) -> Json:
    return {
        **idle(**deploy),
        "command": ["python3", "-c", PROGRAM],
        "environment": {"DATABASE": database},
        "network_mode": "none",
        "volumes": [*volumes],
    }


def add_note(project: Checkout, word: str, service: str = "app") -> None:
    wait_for(
        "the note", lambda: project.inside(service, f"wget -qO- --post-data= {ADDRESS}/{word}")
    )


def notes(project: Checkout, service: str = "app") -> set[str]:
    [answer] = wait_for("the notes", lambda: [project.inside(service, f"wget -qO- {ADDRESS}")])
    return set(answer.split())
