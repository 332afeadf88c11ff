"""The old copy of a volume gets a name that no other aside has."""

from cluster.locality.homes import homes_of
from cluster.locality.left_volumes import aside_name
from cluster.locality.old_copies import leave_old_copies
from cluster.model.volumes.volume import NodeVolume
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from tests.support.storage_cases import mounting, volume
from tests.unit.cluster.locality.reporting_hosts import ReportingHosts


def test_an_old_copy_avoids_the_aside_of_a_restore_in_the_same_second() -> None:
    model = ReportingHosts()
    model.deploy(mounting("db", volume("data")))
    of_restore = NodeVolume(name=aside_name("data", model.now), labels={ASIDE_LABEL: "data"})
    model.report("b", of_restore)
    model.now_do(lambda tx: leave_old_copies(tx, ["data"], model.node("b")))
    [record] = homes_of(model.state)["data"].old_copies
    assert record.aside > of_restore.name
