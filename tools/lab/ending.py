"""Lets a benchmark or trial remove its hosts and processes when it is told to end."""

import signal
from collections.abc import Callable

# In the background of a shell, a command begins with SIGINT ignored.
_ENDING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def until_signal(main: Callable[[], int | None]) -> int | None:
    """Run a program and return its exit code; a signal unwinds it, with 128 + the signal's number.

    Further signals do nothing, so that the cleaning up comes to its end.
    """
    received: list[int] = []

    def end(number: int, _frame: object) -> None:
        received.append(number)
        if len(received) == 1:
            raise KeyboardInterrupt

    for number in _ENDING:
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # as by nohup
            signal.signal(number, end)
    try:
        return main()
    except KeyboardInterrupt:
        return 128 + received[0]
