"""Makes certificates with the commands of the manual."""

import asyncio
from pathlib import Path

from tools.lab.host import ROOT

ADDRESS = "127.0.0.1"


async def make_as_documented(directory: Path, address: str) -> None:
    """Type the commands of the page in a directory, for a server at an address."""
    page = (ROOT / "docs/reference/installation.md").read_text()
    script = page.partition("<!-- openssl -->\n```sh\n")[2].partition("```")[0]
    assert "10.0.0.1" in script
    script = script.replace("10.0.0.1", address)
    process = await asyncio.create_subprocess_exec(
        *("sh", "-e", "-c", script), cwd=directory, stderr=asyncio.subprocess.PIPE
    )
    _, err = await process.communicate()
    assert process.returncode == 0, err.decode()
