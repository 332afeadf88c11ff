"""The durations of the site and its events, which a test may shorten."""

from typing import NamedTuple


class Times(NamedTuple):
    """The defaults are those of the soak test.

    Attributes:
        start_s: the web server needs so long until it listens.
        check_s: the interval and the timeout of each health check.
        start_period_s: of the checks, which the import and the recovery outlast.
        steady_s: the site has recovered when it has served all requests for so long.
        timeout_s: the `--timeout` of a release that will never listen.
        repair_s: the owner repairs by hand what is still broken after this time. It is long
            enough for an alert to be due, and so is `recovery_s`.
        peak_s: of more requests than the site can serve.
        away_s: the database is stopped for so long.
        import_s: the database's init script takes so long.
        recovery_s: the database needs so long to start after a crash.
        backup_s: from one backup to the next, which leaves room for a check of the database.
    """

    start_s: int = 15
    check_s: int = 5
    start_period_s: int = 30
    steady_s: int = 15
    timeout_s: int = 60
    repair_s: int = 210
    peak_s: int = 45
    away_s: int = 60
    import_s: int = 120
    recovery_s: int = 180
    backup_s: int = 7
