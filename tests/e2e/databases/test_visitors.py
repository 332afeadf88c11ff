"""The short form of `scripts/soak visitors`, on the shared cluster.

Where both sides have an outage, their lengths depend on the machine's load. Only the soak test
compares those, and waits long enough for alerts. `test_first_starts.py` has slow first starts.
"""

from pathlib import Path

import pytest

from tools.lab.cluster import WORKERS, Cluster
from tools.visitors import events, rules, table
from tools.visitors.comparison import Case, compare
from tools.visitors.project import IMAGE_SET
from tools.visitors.servers import serving
from tools.visitors.times import Times

SHORT = Times(start_s=3, check_s=3, steady_s=3, timeout_s=25, repair_s=25, peak_s=33)
CASES = (
    Case(events.peak, "guide", SHORT),
    Case(events.deaf_release, "plain", SHORT),
)


@pytest.mark.variant(
    of="test_a_backend_that_has_listened_is_awaited_through_any_number_of_deaf_releases"
)
def test_neither_a_peak_nor_a_release_that_never_listens_fails_a_request(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.load_images(IMAGE_SET)
    with serving(cluster.lab, WORKERS[-1], tmp_path) as servers:
        comparisons = list(compare(CASES, servers, jobs=len(CASES)))

    print(table.HEAD)
    for comparison in comparisons:
        records = (comparison.compose.record, comparison.cluster.record)
        print(table.lines(events.name_of(comparison.case.event), comparison.case.form, *records))
    for comparison in comparisons:
        record = comparison.cluster.record
        assert comparison.errors == []
        assert rules.lost_writes(record) == rules.lost_writes(comparison.compose.record) == []
        assert [reading.problems for reading in record.last_readings] == [(), (), ()]
    peak, deaf = (comparison.cluster.record for comparison in comparisons)
    assert rules.failures(peak) == rules.failures(deaf) == []
    assert [deployment.exit_code for deployment in deaf.deployments] == [0, 5, 0]
