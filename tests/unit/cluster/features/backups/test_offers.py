"""The offer for a stack's lost volumes, in the cases that the simulated cluster does not reach."""

from msgspec.structs import replace

from cluster.features.backups.rules import lost_restores
from cluster.features.backups.rules.offers import offer_for
from cluster.features.backups.rules.own_backups import WantedBackup
from cluster.model.volumes.offsite import Destination, Offsite, OffsiteSnapshot, Saved
from tests.support.growth import lines_of
from tests.unit.cluster.features.backups.backed_up_site import DATA, Site, service, volume

FILES = volume("files", backups=1)


def offer(site: Site) -> str:
    found = offer_for(site.state, next(iter(site.state.services)), site.clock.now())
    assert found is not None
    return found.text


def test_one_command_takes_backups_from_a_node_and_from_off_site() -> None:
    site = Site(service("db", DATA), service("web", FILES))
    now = site.clock.now()
    on_b = tuple(backup for backup in site.node("b").backups if backup.volume == "shop_data")
    site.change("b", backups=on_b)
    saved = {"shop_files": Saved(at=now)}
    destination = Destination(url="s3:bucket")
    site.record(offsite=Offsite(destination=destination, key="k", line=0, keep={}, saved=saved))
    site.mark("down")
    assert "old, on b and off-site, " in offer(site)
    assert offer(site).endswith("`stack backup restore shop_data shop_files` restores it")

    named = lost_restores.sort_out(site.state, ["shop_data", "shop_files"], WantedBackup())
    assert lost_restores.offsite_names(site.state, named) == [["shop_files"]]
    snapshots = [{"shop_files": OffsiteSnapshot(id="1", at=now)}]
    plan = lost_restores.plan_restore(site.state, named, snapshots, WantedBackup(), now)
    assert [(part.volume, part.is_lost) for part in plan.parts] == [
        ("shop_data", True),
        ("shop_files", True),
    ]
    assert "a" not in {node.id for node in plan.targets.values()}
    assert not plan.passed_over


def test_an_old_command_never_takes_a_live_volume_back_with_a_vanished_one() -> None:
    site = Site(service("db", DATA, FILES))
    site.change(
        "a", volumes=tuple(one for one in site.node("a").volumes if one.name != "shop_data")
    )
    assert "also takes back shop_files, which is not lost" in offer(site)
    assert "`stack backup restore shop_data`" in offer(site), "so it needs consent for the other"
    assert lost_restores.sort_out(site.state, ["shop_data", "shop_files"], WantedBackup()) is None


def test_a_damaged_backup_is_named_and_stays_out_of_the_command() -> None:
    site = Site(service("db", DATA), service("web", FILES))
    backups = site.node("b").backups
    damaged = (replace(one, is_damaged=one.volume == "shop_files") for one in backups)
    site.change("b", backups=tuple(damaged))
    site.mark("down")
    assert offer(site).endswith(
        "`stack backup restore shop_data` restores it; the newest backup of volume shop_files is"
        " on b, and is damaged: see `stack backup ls shop_files`"
    )


def test_the_work_for_an_offer_grows_like_the_stack() -> None:
    def lines(count: int) -> int:
        site = Site(*(service(f"s{n}", volume(f"v{n}", backups=1)) for n in range(count)))
        site.mark("down")
        offer(site)
        return lines_of(lambda: offer(site))

    assert lines(40) < 7 * lines(10)
