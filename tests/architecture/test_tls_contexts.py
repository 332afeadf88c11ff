"""Each program decides in one place which servers it trusts."""

from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_only_two_modules_make_default_contexts():
    """A context with Python's defaults rejects private roots that other programs accept."""
    sources = [*ROOT.glob("cluster/**/*.py"), *ROOT.glob("stack/**/*.py")]
    makers = {path for path in sources if "create_default_context" in path.read_text()}
    assert makers == {ROOT / "cluster/system/outside_tls.py", ROOT / "stack/engine/tls_context.py"}
