"""The remedies for a rollback that a client left unfinished: the real ``stack`` and leader."""

import pytest
from msgspec.structs import replace

from cluster.features.backups.rules import data_rollbacks, rollback_stops
from cluster.model.volumes.backup_pin import DataRollback
from cluster.store.backup_pins import pins_in
from cluster.store.transaction import Transaction
from tests.simulation.shop_checkouts import Shop, shop

__all__ = ["shop"]

DATA = "shop_dir-data"  # only the volume of a path has real files here


def release(shop: Shop, image: str, code: int = 0) -> str:
    keys = {"backups": 1, "before_deploy": True, "verify": False}
    mount = {"type": "bind", "source": "./data", "target": "/data", "x-stack": keys}
    shop.describe(db={"image": image, "volumes": [mount]})
    return shop.deploy(code=code)


def interrupt_rollback(shop: Shop) -> None:
    """Store what a client left that had begun to restore, without a backup of revision 2."""

    def work(tx: Transaction) -> None:
        [pin] = pins_in(tx.state)
        rollback_stops.stop_next(tx, "shop")
        begun = DataRollback(
            left_revision=2, pin_id=pin.id, undo_pin_id="never made", restore_version=tx.revision
        )
        tx.update(replace(tx.state.stack_by_name("shop"), data_rollback=begun))

    shop.cluster.spawn(shop.cluster.store.update(work))
    shop.cluster.run_for(10)
    shop.container_writes(DATA, {"rows": "half"})


def remedies(shop: Shop) -> list[str]:
    found = data_rollbacks.interrupted_findings(shop.cluster.state, shop.cluster.clock.now())
    return [command for finding in found for command in finding.remedy.split("`")[1::2]]


@pytest.mark.parametrize(("remedy", "image", "rows"), [(0, "good", "good"), (1, "bad", "half")])
def test_each_remedy_ends_the_rollback(shop: Shop, remedy: int, image: str, rows: str) -> None:
    release(shop, "good")
    shop.container_writes(DATA, {"rows": "good"})
    release(shop, "bad")
    interrupt_rollback(shop)
    assert "an unfinished rollback" in release(shop, "fixed", code=1)

    _, *words = remedies(shop)[remedy].split()
    said = shop.stack(*words, "--yes", "--stable", "0")
    assert "undoes this rollback" not in said, "partly restored data is no way back"
    assert [task.spec.container.image for task in shop.tasks("db")] == [f"{image}:latest"]
    assert shop.files(DATA) == {"rows": rows}
    assert not remedies(shop)
    release(shop, "fixed")
