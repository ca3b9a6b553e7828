"""Images unpack as a container engine would unpack them, and never reach outside their folder."""

import gzip
import hashlib
import json
import sys
import tarfile
from compression import zstd

import pytest

from telegraft.harness.cluster.machines import image_archive, image_compression
from telegraft.harness.cluster.machines.image import ImageConfig, ImageError, host_architecture, read_config, unpack
from telegraft.harness.cluster.machines.tests.local_images import FOLDER, Special, hard_link, link, save_image, tar_of

SKIPPED_FRAME = b"\x50\x2a\x4d\x18\x01\x00\x00\x00."

COMPRESSIONS = {
    "plain": bytes,
    "gzip": lambda tar: gzip.compress(tar, mtime=0),
    "zstd": zstd.compress,
    "zstd in frames": lambda tar: SKIPPED_FRAME + zstd.compress(tar[:700]) + zstd.compress(tar[700:]) + SKIPPED_FRAME,
}


def files_of(source):
    root = unpack(source, source.with_name("unpacked")).root
    files = [path for path in root.rglob("*") if path.is_file() and not path.is_symlink()]
    return {str(path.relative_to(root)): path.read_text() for path in files}


def oci_layout(*architectures, compress=gzip.compress):
    files = {}

    def blob(content, **fields):
        data = content if isinstance(content, bytes) else json.dumps(content).encode()
        digest = hashlib.sha256(data).hexdigest()
        files[f"blobs/sha256/{digest}"] = data
        return {"digest": f"sha256:{digest}", "size": len(data), **fields}

    def manifest(platform, layer):
        config = blob({**platform, "config": {"Cmd": ["run"], "Env": None}})
        return blob({"config": config, "layers": [blob(layer)]}, platform=platform)

    listed = [manifest({"os": "unknown", "architecture": "unknown"}, b"{}"), {"digest": "sha256:not-pulled"}]
    for name in architectures:
        listed.append(manifest({"os": "linux", "architecture": name}, compress(tar_of({"f": name}))))
    files["index.json"] = json.dumps({"manifests": [blob({"manifests": listed})] * 2}).encode()
    return files


@pytest.fixture
def source(tmp_path):
    return tmp_path / "image"


@pytest.mark.parametrize("form", ["folder", "tar", "gzip"])
def test_an_oci_layout_gives_the_image_for_this_machine(form, source):
    files = oci_layout("s390x", host_architecture())
    if form == "folder":
        (source / "blobs/sha256").mkdir(parents=True)
        for name, content in files.items():
            (source / name).write_bytes(content)
    else:
        source.write_bytes(gzip.compress(tar_of(files)) if form == "gzip" else tar_of(files))
    assert read_config(source) == ImageConfig(command=("run",))
    assert files_of(source) == {"f": host_architecture()}


def test_a_gzipped_docker_archive_gives_its_settings_and_large_layers(source):
    files = {"f": "x" * 2**19}
    save_image(
        source, [files], Entrypoint=["e"], Cmd=["c"], Volumes={"/v": {}}, Env=["A=b=c"], User="u", WorkingDir="/w"
    )
    source.write_bytes(gzip.compress(source.read_bytes()))
    assert read_config(source) == ImageConfig(("e",), ("c",), ("/v",), {"A": "b=c"}, "u", "/w")
    assert files_of(source) == files


def test_a_layer_may_be_a_link_to_another(source):
    manifest = json.dumps([{"Config": "c", "Layers": ["b/layer"]}])
    layers = {"a/layer": tar_of({"f": "1"}), "b/layer": link("../a/layer")}
    source.write_bytes(tar_of({**layers, "c": "{}", "./manifest.json": manifest}))
    assert files_of(source) == {"f": "1"}


@pytest.mark.parametrize(
    ("layer", "files"),
    [
        ({".wh.d": ""}, {}),
        ({"d/e/g": "new", "d/.wh..wh..opq": ""}, {"d/e/g": "new"}),
        ({"d/e/f": "new", "d/e/.wh.f": ""}, {"d/e/f": "new"}),
        ({"d": "new"}, {"d": "new"}),
        ({"d": FOLDER, "g": hard_link("d/e/f"), "d/e/f": "new"}, {"g": "old", "d/e/f": "new"}),
        ({"l": link("/d/e"), "l/f": "new"}, {"d/e/f": "new"}),
    ],
)
def test_a_layer_changes_those_below_it(layer, files, source):
    assert files_of(save_image(source, [{"d": Special(tarfile.DIRTYPE, mode=0o555), "d/e/f": "old"}, layer])) == files


@pytest.mark.parametrize("is_absolute", [True, False])
@pytest.mark.parametrize("layer", [{"l/f": "new"}, {"l/.wh.f": ""}, {"l/.wh..wh..opq": ""}, {"f": "new"}])
def test_links_do_not_lead_to_the_host(layer, is_absolute, source, tmp_path):
    (tmp_path / "host").mkdir()
    (tmp_path / "host/f").write_text("host")
    target = tmp_path / "host" if is_absolute else "../../host"
    files_of(save_image(source, [{"l": link(target), "f": link(f"{target}/f")}, layer]))
    assert (tmp_path / "host/f").read_text() == "host"


@pytest.mark.parametrize("name", ["../config", "link"])
def test_a_manifest_cannot_name_a_file_of_the_host(name, source, tmp_path):
    source.mkdir()
    (tmp_path / "config").write_text("{}")
    (source / "link").symlink_to(tmp_path / "config")
    (source / "manifest.json").write_text(json.dumps([{"Config": name}]))
    with pytest.raises(ImageError, match="is not in it"):
        read_config(source)


def header(size, kind=tarfile.REGTYPE):
    member = tarfile.TarInfo("f")
    member.size = size
    member.type = kind
    return member.tobuf(tarfile.GNU_FORMAT)


@pytest.mark.parametrize(
    ("layer", "message"),
    [
        ({"../f": ""}, "outside the image"),
        ({".wh...": ""}, "outside the image"),
        ({"l": link("../.."), "f": hard_link("l/image")}, "not in the image"),
        ({"l": link("l"), "l/f": ""}, "levels of links"),
        ({str(n): "" for n in range(11)}, "limit of 10 files"),
        ({"d/" * 11: FOLDER}, "limit of 10 files"),
        (header(2**40), "limit of 8 GiB"),
        (zstd.compress(header(2**30, tarfile.XHDTYPE) + bytes(2**23)), "header is too large"),
        (zstd.compress(header(0) + header(2**30, tarfile.GNUTYPE_LONGNAME) + bytes(2**23)), "header is too large"),
        (header(100), "truncated"),
        (header(0) + header(0)[:100], "truncated"),
        (gzip.compress(tar_of({"f": ""}))[:-4], "truncated"),
        (zstd.compress(tar_of({"f": ""}))[:-4], "truncated"),
        (b"\x28\xb5\x2f\xfd" + 20 * b"\xff", "layer 0/layer.tar is truncated or damaged"),
        (zstd.compress(header(2**40)), "limit of 8 GiB"),
        (b"\xfd7zXZ", "xz compression is not supported"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_bad_layer_is_refused(layer, message, source, monkeypatch):
    monkeypatch.setattr(image_archive, "MAX_ENTRIES", 10)
    with pytest.raises(ImageError, match=message):
        files_of(save_image(source, [layer]))


@pytest.mark.parametrize(
    ("files", "message"),
    [
        (oci_layout("s390x"), "it is for linux/s390x; "),
        ({"bin/sh": ""}, "not `docker export`"),
        ({"manifest.json": "[3]"}, "invalid manifest"),
        ({"manifest.json": '[{"Config": "a"}, {"Config": "b"}]', "a": "{}", "b": "{}"}, "holds 2 images"),
    ],
)
def test_an_unusable_archive_is_refused(files, message, source):
    source.write_bytes(tar_of(files))
    with pytest.raises(ImageError, match=message):
        read_config(source)


def test_an_image_that_is_too_large_is_refused_before_a_layer_is_unpacked(source, tmp_path):
    with pytest.raises(ImageError, match="limit"):
        files_of(save_image(source, [{"f": ""}, header(2**40)]))
    assert not any((tmp_path / "unpacked/root").iterdir())


def docker_archive(content, stored):
    config = json.dumps({"rootfs": {"diff_ids": [f"sha256:{hashlib.sha256(content).hexdigest()}"]}}).encode()
    name = f"{hashlib.sha256(config).hexdigest()}.json"
    return {
        "a/layer.tar": stored,
        name: config,
        "manifest.json": json.dumps([{"Config": name, "Layers": ["a/layer.tar"]}]),
    }


@pytest.mark.parametrize("compress", COMPRESSIONS.values(), ids=COMPRESSIONS)
@pytest.mark.parametrize("is_oci", [True, False])
def test_a_layer_is_unpacked_only_if_it_has_its_digest(is_oci, compress, source, tmp_path):
    content = tar_of({"f": host_architecture()})
    layer = compress(content)
    files = oci_layout(host_architecture(), compress=compress) if is_oci else docker_archive(content, layer)
    source.write_bytes(compress(tar_of(files)))
    assert files_of(source) == {"f": host_architecture()}

    (name,) = (name for name in files if files[name] == layer)
    files[name] = compress(tar_of({"f": host_architecture().upper()})).ljust(len(layer), b"\0")
    source.write_bytes(tar_of(files))
    with pytest.raises(ImageError, match=f"the layer {name} is truncated or damaged .it does not have the digest"):
        unpack(source, tmp_path / "damaged")
    assert not any((tmp_path / "damaged/root").iterdir())


@pytest.mark.parametrize(
    ("files", "key"),
    [
        (oci_layout(host_architecture()), b'"Cmd"'),
        (oci_layout(host_architecture()), b'"layers"'),
        (docker_archive(b"", b""), b'"rootfs"'),
    ],
    ids=["OCI config", "OCI manifest", "Docker config"],
)
def test_a_changed_config_or_manifest_is_refused(files, key, source):
    source.write_bytes(tar_of(files).replace(key, key.upper()))
    with pytest.raises(ImageError, match="is damaged: its content does not have the digest in its name"):
        read_config(source)


def test_checking_a_digest_stops_at_the_limit(source, monkeypatch):
    monkeypatch.setattr(image_archive, "MAX_BYTES", 2**16)
    content = tar_of({}) + bytes(2**17)  # no header announces this
    source.write_bytes(tar_of(docker_archive(content, zstd.compress(content))))
    with pytest.raises(ImageError, match="more than the limit"):
        files_of(source)


def test_python_without_zstd_is_reported_before_anything_is_unpacked(source, monkeypatch):
    monkeypatch.setitem(sys.modules, image_compression.ZSTD_MODULE, None)
    save_image(source, [zstd.compress(tar_of({}))])
    with pytest.raises(ImageError, match=r"compressed with zstd, but .* compression\.zstd"):
        read_config(source)
