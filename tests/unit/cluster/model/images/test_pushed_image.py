import pytest

from cluster.errors import InvalidArgument
from cluster.model.images.pushed_image import PushedImage, check_image_name, is_image_name
from cluster.model.placement import Platform

DIGEST = f"sha256:{'0123456789abcdef' * 4}"


@pytest.mark.parametrize(
    "name",
    [
        "redis",
        "shop-web:1",
        "shop_web",
        "a__b--c.d/e:V1.0_x-y",
        "registry.example:5000/team/web:latest",
        "Registry.Example/web",
        "localhost/web",
        "a" * 255 + ":" + "t" * 128,
    ],
)
def test_valid_image_names_are_accepted(name: str) -> None:
    check_image_name(name)


@pytest.mark.parametrize(
    "name",
    [
        "",
        "Shop",
        "Shop/web",
        "shop web",
        "shop-",
        "-shop",
        "a___b",
        "a..b",
        "a._b",
        "shop//web",
        "shop/../web",
        "shop-web/",
        "/shop",
        "shop:",
        "shop:a/b",
        "shop:.x",
        "shop:1:2",
        "shop:\u0661",
        "shop\n",
        "shop\x1b[2J",
        "b\u00fccher",
        f"shop@{DIGEST}",
        "registry.example:port/web",
        "registry_a.example:5000/web",
        "[::1]:5000/web",  # no service could run it
        DIGEST[7:],
        "a" * 256,
        "a:" + "t" * 129,
        "shop" + "-" * 1_000_000,
        "a." * 1_000_000,
    ],
)
def test_invalid_image_names_are_rejected(name: str) -> None:
    with pytest.raises(InvalidArgument, match=r"^Name: .{,200} cannot name an image"):
        check_image_name(name)


def test_records_of_earlier_releases_are_cleaned() -> None:
    odd = Platform(architecture="\x1b[2J", os="linux")
    many = tuple(Platform(architecture=f"a{number}", os="linux") for number in range(40))
    image = PushedImage(name="shop\x1b[2J\n", digest=DIGEST, platforms=(odd, *many), size_bytes=7)
    cleaned = image.cleaned()
    assert cleaned.name == "invalid-name:0123456789ab"
    assert is_image_name(cleaned.name)
    assert cleaned.platforms == many[:16]
    assert (cleaned.digest, cleaned.size_bytes) == (DIGEST, 7)
    assert cleaned.cleaned() == cleaned
