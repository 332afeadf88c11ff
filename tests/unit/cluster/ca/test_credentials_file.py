"""The file with a node's credentials: private, complete, and replaced atomically."""

import os

import pytest

from cluster.ca.credentials_file import FILE_NAME, CredentialsFile
from cluster.errors import FatalStorageError
from tools.support.identities import credentials

ONE, TWO = credentials("n1", "worker"), credentials("n1", "manager")


def test_saved_credentials_can_be_loaded(tmp_path) -> None:
    files = CredentialsFile(tmp_path / "certificates")
    assert files.load() is None
    files.save(ONE)
    assert files.load() == ONE
    files.save(TWO)
    assert files.load() == TWO
    assert [p.name for p in (tmp_path / "certificates").iterdir()] == [FILE_NAME]


def test_only_the_owner_may_read(tmp_path) -> None:
    directory = tmp_path / "certificates"
    before = os.umask(0)
    try:
        CredentialsFile(directory).save(ONE)
    finally:
        os.umask(before)
    assert directory.stat().st_mode & 0o777 == 0o700
    assert (directory / FILE_NAME).stat().st_mode & 0o777 == 0o600


def test_a_crash_before_the_rename_leaves_the_old_credentials(tmp_path) -> None:
    files = CredentialsFile(tmp_path)
    files.save(ONE)
    (tmp_path / (FILE_NAME + ".new")).write_text(TWO.key_pem)
    assert files.load() == ONE
    files.save(TWO)
    assert files.load() == TWO
    assert [path.name for path in tmp_path.iterdir()] == [FILE_NAME], "no key is left behind"


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", "must hold"),
        (ONE.key_pem + ONE.certificate_pem, "must hold"),
        (TWO.key_pem + ONE.certificate_pem + ONE.root_ca_pem, "do not belong together"),
        (
            ONE.key_pem
            + "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
            + ONE.root_ca_pem,
            "not valid PEM",
        ),
    ],
    ids=["empty", "cut", "mixed", "garbled"],
)
def test_a_damaged_file_is_named_with_a_fix(tmp_path, text, why) -> None:
    (tmp_path / FILE_NAME).write_text(text)
    with pytest.raises(FatalStorageError, match=why) as caught:
        CredentialsFile(tmp_path).load()
    assert str(tmp_path / FILE_NAME) in str(caught.value)
    assert "join again" in str(caught.value)
    assert "PRIVATE" not in str(caught.value)


def test_a_directory_that_cannot_be_written_is_named(tmp_path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(FatalStorageError, match="cannot create"):
        CredentialsFile(tmp_path / "file" / "certificates").save(ONE)
