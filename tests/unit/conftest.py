"""Spares the many servers of these tests what is the same for all of them."""

import functools
from collections.abc import Iterator

import pytest

from cluster.api.serving import request_handler


@pytest.fixture(scope="session", autouse=True)
def _dashboard_is_read_once() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        read_once = functools.cache(request_handler.DashboardFiles)
        patch.setattr(request_handler, "DashboardFiles", read_once)
        yield
