"""A part of the core that one feature may replace."""

import pytest

from cluster.runtime.extension_point import ExtensionPoint


def test_a_second_feature_cannot_replace_the_first() -> None:
    point = ExtensionPoint("default")
    assert point.value == "default"
    point.provide("first")
    with pytest.raises(AssertionError, match="first"):
        point.provide("second")
    assert point.value == "first"
