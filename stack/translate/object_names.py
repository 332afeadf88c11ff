"""Makes the names and labels of a stack's objects, and names of images, as Docker's client does."""

from collections.abc import Mapping

from stack.engine_api.well_known import NAMESPACE_LABEL, PREDEFINED_NETWORKS
lazy from stack.compose.types import DeclaredObject  # slow to import; listings need only names


def scoped(stack: str, key: str) -> str:
    """The name in the cluster of an object that the file calls `key`."""
    return f"{stack}_{key}"


def full_name(stack: str, item: DeclaredObject) -> str:
    """The name in the cluster of an object that the file declares."""
    return item.name or (item.key if item.external else scoped(stack, item.key))


def labelled(stack: str, labels: Mapping[str, str]) -> dict[str, str]:
    """Labels with the stack's own added."""
    return {**labels, NAMESPACE_LABEL: stack}


def is_predefined(network: str) -> bool:
    """Whether a name stands for a network that every engine has; "default" is Docker's "bridge"."""
    return network == "default" or network in PREDEFINED_NETWORKS


def stack_label(stack: str) -> str:
    """The value of a label filter that fits a stack's objects."""
    return f"{NAMESPACE_LABEL}={stack}"


def full_image(image: str) -> str:
    """An image's name as Docker's client sends it.

    The tag is written out, and Docker Hub's own name left out: "redis" and
    "docker.io/library/redis" are "redis:latest".
    """
    name = image.removeprefix("index.docker.io/").removeprefix("docker.io/")
    official = name.removeprefix("library/")
    name = name if "/" in official.partition("@")[0] else official
    last_part = name.rsplit("/", 1)[-1]
    return name if ":" in last_part or "@" in name else f"{name}:latest"


def pinned_image(image: str, digest: str) -> str:
    """An image's name with a digest, as Docker's client writes it: always with a tag."""
    has_tag = ":" in image.rpartition("/")[2]
    return f"{image}{'' if has_tag else ':latest'}@{digest}"
