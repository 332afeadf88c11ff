"""The short form of `scripts/soak year`."""

import pytest

from tools.soak.year import MIB, Year, small_servers


@pytest.mark.timeout(2400)
@pytest.mark.variant(
    of="test_the_leader_names_what_runs_and_what_a_rollback_needs_but_no_other_image"
)
def test_a_token_deploys_for_a_year_while_old_images_go_and_nothing_expires():
    with small_servers("year", "10.76.13.0/24") as cluster:
        Year(cluster, image_bytes=4 * MIB).run(releases=12, jumps=6)
