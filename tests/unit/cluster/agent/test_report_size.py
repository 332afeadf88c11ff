"""No stack's volumes keep a node from reporting those of the others."""

import msgspec

from cluster.agent.volume_reports import within_limit
from cluster.executor.volumes.node_volumes import MAX_VOLUMES, fair_share
from cluster.model.volumes.volume import NodeVolume, VolumeBackup
from cluster.rpc.messages import VolumesReport
from cluster.rpc.methods import REPORT_VOLUMES
from stack.engine_api.well_known import NAMESPACE_LABEL

OTHER = NodeVolume(name="shop_data", labels={NAMESPACE_LABEL: "shop", "team": "sales"})


def fits(report: VolumesReport) -> bool:
    return len(msgspec.msgpack.encode(report)) <= REPORT_VOLUMES.max_request_bytes


def test_huge_labels_and_options_are_left_out_and_others_stay() -> None:
    labels = {NAMESPACE_LABEL: "pr", "small": "1", "huge": "x" * 900_000}
    options = {"device": ":/" + "d" * 900_000, "o": "o" * 900_000}
    huge = [NodeVolume(name=f"pr_{n}", labels=labels, options=options) for n in range(5)]
    backup = VolumeBackup(volume="pr_0", id="1", labels=labels)
    report = within_limit(VolumesReport(volumes=(*huge, OTHER), backups=(backup,)))
    assert fits(report)
    assert report.volumes[-1] == OTHER
    assert report.volumes[0].labels == {NAMESPACE_LABEL: "pr", "small": "1"}
    assert report.backups[0].labels == report.volumes[0].labels
    assert not report.volumes[0].has_own_data


def test_as_many_volumes_as_are_reported_fit_with_the_longest_names_and_labels() -> None:
    labels = {NAMESPACE_LABEL: "pr", "a": "x" * 1000, "b": "x" * 7000}
    many = tuple(NodeVolume(name=f"{n:0255}", labels=labels) for n in range(MAX_VOLUMES))
    report = within_limit(VolumesReport(volumes=many))
    assert fits(report)
    assert {one.labels[NAMESPACE_LABEL] for one in report.volumes} == {"pr"}
    assert len(report.volumes) == MAX_VOLUMES


def test_a_stack_with_too_many_volumes_displaces_none_of_another() -> None:
    labels = {NAMESPACE_LABEL: "pr"}
    many = [NodeVolume(name=f"pr_{n}", labels=labels) for n in range(MAX_VOLUMES + 1)]
    external = NodeVolume(name="made_by_hand")
    reported = fair_share([*many, OTHER, external])
    assert len(reported) == MAX_VOLUMES
    assert OTHER in reported
    assert external in reported
