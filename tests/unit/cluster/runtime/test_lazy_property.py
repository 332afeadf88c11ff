"""A lazy property is computed once, and no thread waits for another one."""

import threading
from concurrent.futures import ThreadPoolExecutor

from cluster.locality.storage import StorageMap, elsewhere_in
from tools.support.builders import make_state


class SlowServices:
    """An empty table of services, which a thread reads only when the test allows it."""

    def __init__(self) -> None:
        self.has_begun = threading.Event()
        self.may_end = threading.Event()
        self.reads = 0

    def __iter__(self):
        self.reads += 1
        self.has_begun.set()
        assert self.may_end.wait(60)
        return iter(())


def test_a_storage_map_does_not_wait_while_a_thread_builds_another() -> None:
    state = make_state()
    services = SlowServices()
    slow = StorageMap(services, elsewhere_in(state), ())
    with ThreadPoolExecutor(1) as threads:
        building = threads.submit(lambda: slow.groups)
        assert services.has_begun.wait(60)
        assert StorageMap(state.services, elsewhere_in(state), ()).groups == []
        services.may_end.set()
        assert building.result() == []
    assert slow.groups == []
    assert services.reads == 1
