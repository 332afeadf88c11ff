"""Only those who can deploy a stack learn the quick checksums of its archives."""

import base64
import hashlib

from stack.engine_api.project_files import ARCHIVE_LABEL, Entry, pack
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.unit.cluster.api.api_client import Client


async def test_a_read_only_token_gets_no_checksum_and_no_other_secret_has_one(
    manager: Client,
) -> None:
    archive, own = pack([Entry("key", "", "file", b"1234")]), {NAMESPACE_LABEL: "shop"}
    data = base64.b64encode(archive).decode()
    secrets = [
        {"Name": "shop_files", "Labels": {**own, ARCHIVE_LABEL: '["key"]'}, "Data": data},
        {"Name": "shop_plain", "Labels": own, "Data": data},
    ]
    file = {"UID": "0", "GID": "0", "Mode": 0o444}
    used = [{"SecretName": s["Name"], "File": {"Name": s["Name"], **file}} for s in secrets]
    template = {"ContainerSpec": {"Image": "i", "Secrets": used}}
    service = {"Spec": {"Name": "shop_web", "Labels": own, "TaskTemplate": template}}
    body = {"Secrets": secrets, "Services": [service]}
    assert (await manager("POST", "/stacks/shop/deploy", body))[0] == 200

    async def checksums(query: str, name: str, *, is_read_only: bool = False) -> list[str]:
        wanted = {"Name": name, **({"ReadOnly": True} if is_read_only else {"Stacks": ["shop"]})}
        token = (await manager("POST", "/stackyard/tokens/create", wanted))[1]["Token"]
        headers = {"Authorization": f"Bearer {token}"}
        async with manager.session.get(f"http://d/secrets{query}", headers=headers) as answer:
            listed = await answer.json()
        assert len(listed) == 2
        return [one["Checksum"] for one in listed if "Checksum" in one]

    assert await checksums("?checksums=1", "ci") == [hashlib.sha256(archive).hexdigest()]
    assert await checksums("", "other") == []
    assert await checksums("?checksums=1", "viewer", is_read_only=True) == []
