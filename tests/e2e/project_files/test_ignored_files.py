"""A pipeline's clone deletes no ignored file; `tests/simulation/test_edits.py` has the rules."""

import pytest

from tools.lab.cluster import Cluster, lean
from tools.workloads.checkouts import Checkout
from tools.workloads.deploying_machines import pipeline

LARGE = "line\n" * 2_000_000  # more than travels with a deployment


@pytest.mark.variant(
    of="test_a_clone_that_lacks_an_ignored_file_is_refused_until_it_asks_to_delete_it"
)
def test_a_token_learns_of_ignored_files_in_small_and_large_read_only_paths(
    cluster: Cluster,
) -> None:
    with pipeline(cluster, ["site"]) as machine:
        site = Checkout(machine, "site")
        site.write({"small/key": "1", "small/page": "", "large/key": "1", "large/model": LARGE})
        site.write({".gitignore": "key\n"})
        mounts = ["./small:/small:ro", "./large:/large:ro"]
        site.describe({"web": {**lean(), "network_mode": "none", "volumes": mounts}})
        site.commit()
        site.deploy()
        site.type("rm */key")
        printed = site.deploy(code=2)
        assert "would lose ./small/key" in printed
        assert "would lose ./large/key" in printed
        site.deploy("--overwrite ./small/key --overwrite ./large/key")
        assert "key" not in site.inside("web", "ls /small /large")
