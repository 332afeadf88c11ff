"""Images from the archives that engines export; tests/e2e/images/test_build_engines.py has real ones."""

import gzip
import io
import json
import tarfile
from contextlib import closing

import pytest

from cluster.features.registry.manifest import read_manifest
from stack.engine.endpoint import Endpoint
from stack.engine.local_engine import LocalEngine
from stack.errors import StackError
from stack.features.registry import export
from stack.features.registry.known_layers import KnownLayers
from tests.unit.stack.deploy.sent_images import Sent, digest_of, own_cache

__all__ = ["own_cache"]

BASE = b"base " * 1000
CODE = b"code " * 1000


class Exporting(LocalEngine):
    def __init__(self, files, links=()):
        super().__init__(Endpoint("unix", "/engine.sock"))
        self.exports = 0
        self.archive = io.BytesIO()
        with tarfile.open(fileobj=self.archive, mode="w") as tar:
            for name, content in files.items():
                member = tarfile.TarInfo(name)
                member.size = len(content)
                tar.addfile(member, io.BytesIO(content))
            for name, target in links:
                link = tarfile.TarInfo(name)
                link.type = tarfile.SYMTYPE
                link.linkname = target
                tar.addfile(link)

    def export(self, _image):
        self.exports += 1
        content = self.archive.getvalue()
        for offset in range(0, len(content), 700):
            yield content[offset : offset + 700]


def send_exported(engine, image, target):
    with closing(KnownLayers()) as known:
        return export.send_exported(engine, image, target, known)


class Counting(Sent):
    def __init__(self):
        super().__init__()
        self.sent = []

    def send(self, digest, size, content):
        content.seek(0)
        super().send(digest, size, content)
        self.sent.append(digest)


def classic(*layers, links=()):
    files = {f"{number}/layer.tar": layer for number, layer in enumerate(layers)}
    listed = [{"Config": "config.json", "Layers": [*files, *(name for name, _ in links)]}]
    files |= {"config.json": b"{}", "manifest.json": json.dumps(listed).encode()}
    return Exporting(files, links)


def layers_of(manifest, target):
    return [target.blobs[one["digest"]] for one in json.loads(manifest)["layers"]]


def test_layers_are_compressed_and_only_missing_ones_are_sent():
    target = Counting()
    first = send_exported(classic(BASE, CODE), "web", target)
    assert [gzip.decompress(one) for one in layers_of(first, target)] == [BASE, CODE]
    assert set(read_manifest(first).references) < target.blobs.keys()
    assert send_exported(classic(BASE, CODE), "web", target) == first

    target.sent.clear()
    second = send_exported(classic(BASE, b"edited"), "web", target)
    assert target.sent == [json.loads(second)["layers"][1]["digest"], digest_of(second)]


def named_by_content(pattern, *layers):
    """An archive as real engines write it; a repeated layer is a link."""
    names = [pattern.format(digest_of(layer).removeprefix("sha256:")) for layer in layers]
    config = {"rootfs": {"diff_ids": [digest_of(layer) for layer in (*layers, layers[0])]}}
    listed = [{"Config": "config.json", "Layers": [*names, "again"]}]
    files = dict(zip(names, layers, strict=True))
    files |= {
        "config.json": json.dumps(config).encode(),
        "manifest.json": json.dumps(listed).encode(),
    }
    return Exporting(files, [("again", names[0])])


@pytest.mark.parametrize(
    ("pattern", "packed"),
    [("{}/layer.tar", bytes), ("blobs/sha256/{}", bytes), ("blobs/sha256/{}", gzip.compress)],
    ids=["Docker 20.10", "the classic store of Docker 25", "containerd's store"],
)
def test_only_layers_that_the_target_lacks_are_stored_and_read(pattern, packed, monkeypatch):
    base = packed(BASE)
    code = packed(CODE)
    target = Counting()
    send_exported(named_by_content(pattern, base, packed(b"old")), "web", target)
    stored = []
    send_layer = export._send_layer

    def noting(layer, to):
        stored.append(layer.read())
        layer.seek(0)
        return send_layer(layer, to)

    monkeypatch.setattr(export, "_send_layer", noting)
    manifest = send_exported(named_by_content(pattern, base, code), "web", target)
    assert stored == [code]
    assert [gzip.decompress(one) for one in layers_of(manifest, target)] == [BASE, CODE, BASE]

    other = Counting()  # the memory does not say what a cluster has
    assert send_exported(named_by_content(pattern, base, code), "web", other) == manifest
    assert layers_of(manifest, other) == layers_of(manifest, target)


def test_a_layer_is_not_taken_for_another_that_had_its_name():
    target = Counting()
    send_exported(named_by_content("layer.tar", BASE), "web", target)
    engine = named_by_content("layer.tar", CODE)
    manifest = send_exported(engine, "web", target)
    assert [gzip.decompress(one) for one in layers_of(manifest, target)] == [CODE, CODE]
    assert engine.exports == 2


def test_a_layer_that_occurs_twice_may_be_a_link():
    target = Counting()
    manifest = send_exported(classic(BASE, links=[("1/layer.tar", "../0/layer.tar")]), "a", target)
    assert [gzip.decompress(one) for one in layers_of(manifest, target)] == [BASE, BASE]


@pytest.mark.parametrize(
    ("layer", "kind"), [(gzip.compress(BASE), "+gzip"), (b"\x28\xb5\x2f\xfd frame", "+zstd")]
)
def test_a_compressed_layer_keeps_its_digest(layer, kind):
    (sent,) = json.loads(send_exported(classic(layer), "web", Counting()))["layers"]
    assert sent["digest"] == digest_of(layer)
    assert sent["mediaType"].endswith(kind)


def test_an_index_keeps_the_platforms_that_the_engine_has_completely():
    files = {}

    def blob(content):
        if not isinstance(content, bytes):
            content = json.dumps(content).encode()
        files[f"blobs/{digest_of(content).replace(':', '/')}"] = content
        return {"digest": digest_of(content)}

    def image(architecture, layer):
        platform = {"architecture": architecture, "os": "linux"}
        return blob({"config": blob(platform), "layers": [layer]}) | {"platform": platform}

    parts = [
        image("amd64", blob(BASE)),
        image("arm64", blob(CODE)),
        image("s390x", {"digest": digest_of(b"never pulled")}),
        image("unknown", blob(b"an attestation")),
        {"digest": digest_of(b"no manifest either")},
    ]
    files["index.json"] = json.dumps({"manifests": [blob({"manifests": parts})]}).encode()
    target = Counting()
    index = read_manifest(send_exported(Exporting(files), "web", target))
    assert [one.architecture for one in index.platforms] == ["amd64", "arm64"]
    found = [layers_of(target.blobs[digest], target)[0] for digest in index.references]
    assert [gzip.decompress(one) for one in found] == [BASE, CODE]


@pytest.mark.parametrize(
    "files",
    [
        {},
        {"manifest.json": b"no JSON"},
        {"manifest.json": b'[{"Config": "config.json", "Layers": ["gone/layer.tar"]}]'},
    ],
)
def test_an_incomplete_archive_sends_no_manifest(files):
    target = Counting()
    with pytest.raises(StackError, match=r"web: the engine at .* exported an incomplete image"):
        send_exported(Exporting(files), "web", target)
    assert target.sent == []


def test_a_missing_temporary_directory_is_named(monkeypatch, tmp_path):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "gone"))
    with pytest.raises(StackError, match=r"gone: No such file .* TMPDIR"):
        send_exported(classic(BASE), "web", Counting())
