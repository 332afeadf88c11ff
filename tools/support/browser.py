"""Headless Chromium, driven by Playwright, for tests of the dashboard; see `scripts/fetch-test-tools`.

A page that is opened here records what must not happen: errors in the console, exceptions,
violations of the content security policy, and requests to anywhere else than its own server.
"""

import contextlib
import os
import platform
import shlex
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal
from urllib.parse import urlsplit

from tools.lab.host import ROOT
from tools.lab.programs import tool

if TYPE_CHECKING:
    from playwright.sync_api import Browser, ConsoleMessage, Page, Request

WIDE = (1280, 860)
NARROW = (390, 844)
"""Of a screen on a desk and of a phone, in CSS pixels."""

LIMIT_MS = 30_000
PICTURES = ROOT / ".lab/results"

_FONTS = """<?xml version="1.0"?>
<!DOCTYPE fontconfig SYSTEM "fonts.dtd">
<fontconfig>
  <dir>{directory}/usr/share/fonts</dir>
  <cachedir>{directory}/font-cache</cachedir>
  <alias binding="same"><family>system-ui</family><prefer><family>Inter</family></prefer></alias>
  <alias binding="same"><family>sans-serif</family><prefer><family>Inter</family></prefer></alias>
  <alias binding="same">
    <family>monospace</family><prefer><family>DejaVu Sans Mono</family></prefer>
  </alias>
</fontconfig>
"""


_CLIPPED = """() => [...document.body.querySelectorAll("*")].flatMap((one) => {
  const box = one.getBoundingClientRect();
  if (!box.width || !box.height || one.closest(".unseen, .skip, .plot *, select")) return [];
  const isCut = getComputedStyle(one).overflowX !== "visible" && one.scrollWidth > one.clientWidth + 1;
  const frame = one.parentElement.closest(".card, .tile, dialog") ?? document.documentElement;
  const isOutside = box.right > frame.getBoundingClientRect().right + 1 || box.left < -1;
  return isCut || isOutside ? [`${one.localName}.${one.className}: ${one.textContent.slice(0, 60)}`] : [];
})"""


class WatchedPage:
    """A page, and what went wrong on it.

    Attributes:
        page: Playwright's.
        wrong: one line for each error.
    """

    def __init__(self, page: Page, origin: str) -> None:
        self.page = page
        self.wrong: list[str] = []
        self._origin = urlsplit(origin)[:2]
        page.set_default_timeout(LIMIT_MS)
        page.on("console", self._on_console)
        page.on("pageerror", lambda error: self.wrong.append(f"exception: {error}"))
        page.on("request", self._on_request)
        page.on("dialog", self._on_dialog)

    def clipped(self) -> list[str]:
        """What is cut off, has to be scrolled sideways, or sticks out of its card or the window."""
        return list(self.page.evaluate(_CLIPPED))

    def _on_console(self, message: ConsoleMessage) -> None:
        # A status that the dashboard handles, such as 503 from a manager without a leader, is printed by
        # the browser itself. Every message of the dashboard or its policy counts.
        is_status = message.text.startswith("Failed to load resource")
        if message.type in ("error", "warning") and not is_status:
            self.wrong.append(f"console: {message.text}")

    def _on_request(self, request: Request) -> None:
        where = urlsplit(request.url)
        if where.scheme not in ("data", "blob") and where[:2] != self._origin:
            self.wrong.append(f"request to outside: {request.url}")

    def _on_dialog(self, dialog: Any) -> None:
        self.wrong.append(f"dialog of the browser: {dialog.message}")
        dialog.dismiss()


@contextlib.contextmanager
def chromium(place: Sequence[str] = ()) -> Iterator[Browser]:
    """Start the browser; the test is skipped where it cannot be had.

    `place` is a command that runs another one elsewhere, as `ClientHost.argv` gives it.
    """
    directory = tool("chromium")
    sys.path.append(str(tool("playwright")))
    from playwright.sync_api import sync_playwright

    program = directory / "usr/lib/chromium/chromium-headless-shell"
    with sync_playwright() as playwright, tempfile.TemporaryDirectory() as scratch:
        start = Path(scratch) / "start"
        start.write_text(f'#!/bin/sh\nexec {shlex.join([*place, str(program)])} "$@"\n')
        start.chmod(0o755)
        browser = playwright.chromium.launch(
            executable_path=start,
            env={
                **os.environ,
                **_environment(directory),
                "HOME": scratch,
                "XDG_DATA_HOME": scratch,
            },
            args=["--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"],
        )
        with contextlib.closing(browser):
            yield browser


@contextlib.contextmanager
def opened(
    browser: Browser,
    url: str,
    *,
    size: tuple[int, int] = WIDE,
    scheme: Literal["dark", "light"] = "light",
) -> Iterator[WatchedPage]:
    """Open an address in a window without cookies, and close it at the end."""
    context = browser.new_context(
        viewport={"width": size[0], "height": size[1]},
        color_scheme=scheme,
        reduced_motion="reduce",
        locale="en-GB",
        timezone_id="UTC",
        service_workers="block",
        ignore_https_errors=True,  # the authority is a test's own
    )
    with contextlib.closing(context):
        watched = WatchedPage(context.new_page(), url)
        watched.page.goto(url)
        try:
            yield watched
        except Exception as error:
            PICTURES.mkdir(parents=True, exist_ok=True)
            picture = PICTURES / f"page-{time.time_ns()}.png"
            watched.page.screenshot(path=picture)
            error.add_note(f"{watched.page.url} looked like {picture}; wrong: {watched.wrong}")
            raise


def _environment(directory: Path) -> dict[str, str]:
    """Where the browser finds its libraries and fonts, as they are not installed."""
    fonts = directory / "fonts.conf"
    settings = _FONTS.format(directory=directory.resolve())
    if not fonts.exists() or fonts.read_text() != settings:  # the clone may have moved
        fonts.write_text(settings)
    libraries = directory / f"usr/lib/{platform.machine()}-linux-gnu"
    return {
        "LD_LIBRARY_PATH": f"{libraries}:{libraries}/pulseaudio",
        "FONTCONFIG_FILE": str(fonts),
    }
