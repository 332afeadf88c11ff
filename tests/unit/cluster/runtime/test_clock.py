from cluster.model.units import SECOND_NS
from cluster.runtime.clock import pause_ns


def test_pauses_double_up_to_ten_seconds() -> None:
    assert [pause_ns(failures) for failures in (1, 2, 3)] == [10**8, 2 * 10**8, 4 * 10**8]
    assert pause_ns(8) == pause_ns(10**9) == 10 * SECOND_NS
