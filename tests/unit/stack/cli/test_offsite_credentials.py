"""The keys of S3 that the client takes from its environment."""

import pytest

from stack.features.backups.offsite import destination_of


def test_a_session_token_is_ignored_with_a_warning(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("AWS_SESSION_TOKEN", "hush")
    destination = destination_of("s3:https://s3.test/bucket", "passphrase", {})
    warning = capsys.readouterr().err
    assert "AWS_SESSION_TOKEN is ignored" in warning
    assert "hush" not in f"{warning}{destination}"
