"""Judges that a restore exchanges all of its volumes or none, as the hosts see it."""

from collections import defaultdict

from tests.simulation.data_ledger import Ledger, Use

MIXTURE = "a restore replaces only some of its volumes"
FORMER_DATA = "a restore loses the data that it replaces"


class ExchangeJudge:
    """The steps that hosts have carried out for each restore, by the ID of its transfer."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self._waiting: defaultdict[str, set[tuple[str, str]]] = defaultdict(set)  # volume, host
        self._exchanged: dict[str, str] = {}  # a volume that has the new data
        self._unchanged: dict[str, str] = {}  # how one has gone on with the former data

    def prepare(self, transfer: str, name: str, host: str) -> None:
        self._waiting[transfer].add((name, host))

    def settle(self, transfer: str, name: str, host: str, *, is_decided: bool) -> None:
        self._waiting[transfer].discard((name, host))
        if is_decided:
            self._exchanged[transfer] = name
        else:
            self._unchanged[transfer] = f"the exchange of {name} is given up"
        self._judge(transfer)

    def start(self, use: Use) -> None:
        for transfer, waiting in self._waiting.items():
            if (use.name, use.host) in waiting:
                self._unchanged[transfer] = f"{use.task} starts on the former {use.name}"
                self._judge(transfer)

    def forget(self) -> None:
        """Note that the managers' state is lost, with the decisions in it."""
        self._waiting.clear()
        self._exchanged.clear()
        self._unchanged.clear()

    def _judge(self, transfer: str) -> None:
        if transfer in self._exchanged and transfer in self._unchanged:
            text = f"{self._exchanged[transfer]} is restored, and {self._unchanged[transfer]}"
            self._ledger.fail(MIXTURE, text)
