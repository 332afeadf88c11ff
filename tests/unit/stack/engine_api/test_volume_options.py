import pytest

from stack.engine_api.volume_options import VolumeSettings, difference
from stack.engine_api.well_known import NAMESPACE_LABEL

SHOP, OTHER = {NAMESPACE_LABEL: "shop"}, {NAMESPACE_LABEL: "other"}
OLD, NEW = {"device": "/old"}, {"device": "/new"}
S = VolumeSettings


@pytest.mark.parametrize(
    ("has", "asks", "text"),
    [
        (S("local", OLD, SHOP), S("", OLD, SHOP), ""),
        (S("local", OLD, {}), S("", NEW, {}), "device '/old' instead of '/new'"),
        (S("local", {}, SHOP), S("", NEW, SHOP), "device none instead of '/new'"),
        (S("local", OLD, SHOP), S("", {}, SHOP), "device '/old' instead of none"),
        (S("local", OLD, OTHER), S("local", {}, SHOP), ""),
        (S("nas", OLD, {}), S("", {}, SHOP), ""),
        (S("local", {}, {}), S("nas", {}, SHOP), "driver 'local' instead of 'nas'"),
        (S("nas:latest", {}, {}), S("nas", NEW, SHOP), ""),
        (
            S("local", {"o": "password=a"}, {}),
            S("", {"o": "password=b"}, {}),
            "o with another secret",
        ),
        (
            S("local", {"o": "addr=a,password=x"}, {}),
            S("", {"o": "addr=b,password=y"}, {}),
            "o 'addr=a,password=(not shown)' instead of 'addr=b,password=(not shown)'",
        ),
        (S("", {"d": "//u:a@h"}, {}), S("", {"d": "//u:b@h"}, {}), "d with another secret"),
        (  # as a node reports it that has not recognized the password
            S("", {"d": "//u:(not shown)@ss@h"}, {}),
            S("", {"d": "//u:p@ss@i"}, {}),
            "d '//u:(not shown)@h' instead of '//u:(not shown)@i'",
        ),
        (S("local", {"\x1b": "\n"}, SHOP), S("", {}, SHOP), r"\x1b '\n' instead of none"),
    ],
)
def test_a_volume_is_compared_with_a_mount(has: S, asks: S, text: str) -> None:
    assert difference(has, asks) == text
