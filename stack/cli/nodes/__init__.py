"""``stack node`` and ``stack cluster``: the commands that manage the servers."""
