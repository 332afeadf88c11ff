"""Reads the recipes of docs/reference/databases.md."""

import re
from typing import Any

import yaml

from tools.lab.host import ROOT

PASSWORD = "for-the-test"


def recipe(title: str) -> Any:
    page = (ROOT / "docs/reference/databases.md").read_text()
    found = re.search(rf"^## {title}\n.*?```yaml\n(.*?)```", page, re.MULTILINE | re.DOTALL)
    assert found, title
    return yaml.safe_load(found[1])
