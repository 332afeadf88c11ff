"""A deploy token, and services to try it with."""

from msgspec.structs import replace

from cluster.model.ids import TokenId
from cluster.model.meta import Meta
from cluster.model.services.service import (
    NetworkAttachmentConfig,
    ServiceSpec,
)
from cluster.model.token import DeployToken
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.unit.cluster.commands.transactions import spec

TOKEN = DeployToken(id=TokenId("t"), meta=Meta(), name="ci", digest="", stacks=("shop", "blog-*"))


def labels(stack: str) -> dict[str, str]:
    return {NAMESPACE_LABEL: stack} if stack else {}


def service(name: str, stack: str = "shop") -> ServiceSpec:
    plain = spec(name)
    nowhere = (NetworkAttachmentConfig(target="none"),)
    template = replace(plain.task_template, networks=nowhere)
    return replace(plain, labels=labels(stack), task_template=template)
