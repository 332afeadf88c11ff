"""`stack cluster logs` and the checks of a search, against the real API."""

import asyncio

import pytest

from stack.cli.main import run


@pytest.fixture
def stack(manager, tmp_path, capsys):
    async def command(*words, code=0):
        ended = await asyncio.to_thread(run, ["-H", f"unix://{tmp_path}/stackd.sock", *words])
        said = "".join(capsys.readouterr())
        assert ended == code, said
        return said

    return command


async def test_limits_are_shown_changed_one_by_one_and_audited(stack, manager):
    limit = ("cluster", "logs", "limit")
    assert await stack(*limit) == "Max age:  7d\nMax size: 1g on each node\n"
    await stack(*limit, "--max-age", "14d")
    assert (
        await stack(*limit, "--max-size", "500m") == "Max age:  14d\nMax size: 500m on each node\n"
    )
    assert "--max-size" in await stack(*limit, "--max-age", "1d", "--max-size", "much", code=2)
    await stack(*limit, "--max-age", "-1d", code=2)
    assert (await manager("POST", "/stackyard/logs/limits", {"MaxSize": -1}))[0] == 400
    assert "14d" in await stack(*limit)
    assert "cluster logs limit" in await stack("audit")


@pytest.mark.parametrize("text", ["a\nb", "x" * 1001, "\udcff"], ids=["lines", "long", "bytes"])
async def test_a_text_that_cannot_be_searched_is_refused(stack, text):
    assert "--grep" in await stack("logs", "--grep", text, "some_service_name", code=2)


async def test_the_first_failure_cannot_be_followed(stack):
    assert "--follow" in await stack("logs", "--first-failure", "-f", "some_service_name", code=2)
