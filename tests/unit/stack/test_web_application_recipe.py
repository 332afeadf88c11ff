"""The compose file of docs/reference/web-application.md loads, and sets what that page explains."""

from stack.translate.stack_spec import stack_spec
from tests.support.typed_commands import blocks
from tests.unit.stack.project import load_texts

NS_PER_MINUTE = 60 * 10**9


def test_the_recipe_migrates_first_overlaps_only_web_and_lets_jobs_finish() -> None:
    [text] = blocks("docs/reference/web-application.md", "yaml")
    loaded = load_texts(text, environment={"DB_PASSWORD": "password"})
    spec = stack_spec(loaded.compose)
    services = {service["Name"]: service for service in spec.services}

    assert spec.pre_deploy == ("shop_release",)
    orders = {name: one.get("UpdateConfig", {}).get("Order") for name, one in services.items()}
    assert [name for name, order in orders.items() if order == "start-first"] == ["shop_web"]
    worker = services["shop_worker"]["TaskTemplate"]["ContainerSpec"]
    assert worker["StopGracePeriod"] == 3 * NS_PER_MINUTE
