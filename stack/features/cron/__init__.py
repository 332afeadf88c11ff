"""``stack service run`` and ``runs``: cron jobs, which are services with a schedule."""
