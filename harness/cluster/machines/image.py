"""Reads and unpacks container images: archives of ``docker save``, and OCI layouts as folders or archives."""

import os
import platform
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import chain, repeat
from pathlib import Path
from typing import IO, NamedTuple

import msgspec

from telegraft.harness.cluster.machines.image_archive import (
    DIGEST,
    Budget,
    ImageArchive,
    ImageError,
    TarReader,
    digest_in_name,
    has_digest,
)
from telegraft.harness.cluster.machines.image_compression import UnsupportedCompression, damage_errors, decompressed
from telegraft.harness.cluster.machines.image_layers import Layer
from telegraft.harness.cluster.stop_signal import StopSignal, parse_stop_signal

__all__ = ["Image", "ImageConfig", "ImageError", "host_architecture", "read_config", "unpack"]

MAX_MANIFESTS = 1000
ATTESTATION = "unknown/unknown"  # the platform under which an index lists one


@dataclass(frozen=True)
class ImageConfig:
    """How an image asks to be run."""

    entrypoint: tuple[str, ...] = ()
    command: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    environment: dict[str, str] = field(default_factory=dict)
    user: str = ""
    working_directory: str = "/"
    stop_signal: StopSignal = field(default_factory=StopSignal)


@dataclass(frozen=True)
class Image:
    """An unpacked image, which the nodes share and never change."""

    root: Path
    config: ImageConfig


class _Settings(msgspec.Struct, rename="pascal"):
    entrypoint: tuple[str, ...] | None = None
    cmd: tuple[str, ...] | None = None
    volumes: dict[str, object] | None = None
    env: tuple[str, ...] | None = None
    user: str | None = None
    working_dir: str | None = None
    stop_signal: object = None


class _Platform(msgspec.Struct):
    os: str = ""
    architecture: str = ""

    @property
    def name(self) -> str:
        return f"{self.os or 'linux'}/{self.architecture or host_architecture()}"


class _RootFs(msgspec.Struct):
    diff_ids: list[str] | None = None  # the digest of each layer, uncompressed


class _ConfigFile(_Platform):
    config: _Settings | None = None
    rootfs: _RootFs | None = None


class _Descriptor(msgspec.Struct, rename="camel"):
    digest: str
    size: int = 0
    media_type: str = ""
    platform: _Platform | None = None

    @property
    def path(self) -> str:
        return f"blobs/{self.digest.replace(':', '/')}"


class _OciManifest(msgspec.Struct):
    """An index, which has ``manifests``, or the manifest of an image."""

    manifests: list[_Descriptor] | None = None
    config: _Descriptor | None = None
    layers: list[_Descriptor] | None = None


class _DockerManifest(msgspec.Struct, rename="pascal"):
    config: str
    layers: list[str] | None = None


class _Parts(NamedTuple):
    """The files of one image in an archive."""

    config: str
    layers: list[tuple[str, int]]  # with the size, or 0 if the manifest has none


def host_architecture() -> str:
    """Return what images call this machine's architecture."""
    machine = platform.machine()
    return {"x86_64": "amd64", "aarch64": "arm64"}.get(machine, machine)


def read_config(source: Path) -> ImageConfig:
    """Return the settings of an image without unpacking it. Raises ``ImageError``."""
    with _explaining_errors(source), ExitStack() as stack:
        archive = ImageArchive(source, stack)
        parts = _choose(archive)
        if not archive.is_compressed:  # otherwise, only unpacking reaches the layers at a low cost
            for name, _ in parts.layers:
                with archive.open(name) as file:
                    decompressed(file)  # a missing package is reported before a run begins
        return _config_of(archive, parts)


def unpack(source: Path, folder: Path) -> Image:
    """Unpack an image below ``folder``, which the caller removes, also after an ``ImageError``."""
    with _explaining_errors(source), ExitStack() as stack:
        root = folder.resolve() / "root"
        root.mkdir(parents=True)
        spool = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=folder)))
        archive = ImageArchive(source, stack, spool)
        parts = _choose(archive)
        _check_layers(archive, parts)

        budget = Budget()
        for name, _ in parts.layers:
            with archive.open(name) as file:
                Layer(file, root, budget).apply()
        return Image(root, _config_of(archive, parts))


def _check_layers(archive: ImageArchive, parts: _Parts) -> None:
    """Read all layers first, so that an image that is damaged or too large is refused before it fills the disk."""
    rootfs = msgspec.convert(archive.read_json(parts.config), _ConfigFile).rootfs or _RootFs()
    diff_ids = rootfs.diff_ids or ()

    budget = Budget()
    for (name, size), diff_id in zip(parts.layers, chain(diff_ids, repeat("")), strict=False):
        with archive.open(name) as file:
            try:
                _check_layer(file, name, size, diff_id, budget)
            except damage_errors() as error:
                raise ImageError(f"the layer {name} is truncated or damaged ({error}); save the image again") from error


def _check_layer(file: IO[bytes], name: str, size: int, diff_id: str, budget: Budget) -> None:
    if file.seek(0, os.SEEK_END) < size:
        raise EOFError("it is too short")

    # A blob is named by the digest of its stored bytes. Docker's older archives have only the digest of the content.
    file.seek(0)
    blob_digest = digest_in_name(name)
    digest = blob_digest or diff_id
    if DIGEST.fullmatch(digest) and not has_digest(file, digest):
        is_content_intact = not blob_digest and has_digest(decompressed(file), digest)
        if not is_content_intact:
            raise tarfile.ReadError(f"it does not have the digest {digest}")

    for _ in TarReader(file, budget).members():
        pass


@contextmanager
def _explaining_errors(source: Path) -> Iterator[None]:
    try:
        yield
    except damage_errors() as error:
        raise ImageError(f"the image {source} is truncated, damaged or no tar file ({error}); save it again") from error
    except (msgspec.ValidationError, ValueError, OverflowError, RecursionError) as error:
        raise ImageError(f"the image {source} has an invalid manifest or entry: {error}") from error
    except (ImageError, UnsupportedCompression, OSError) as error:
        raise ImageError(f"the image {source} cannot be used: {error}") from error


def _choose(archive: ImageArchive) -> _Parts:
    """Return the archive's only image for this machine."""
    by_platform: dict[str, dict[str, _Parts]] = {}
    for parts in _images(archive):
        name = msgspec.convert(archive.read_json(parts.config), _Platform).name
        by_platform.setdefault(name, {})[parts.config] = parts  # each tag may list it again
    by_platform.pop(ATTESTATION, None)

    here = _Platform().name
    if not by_platform:
        raise ImageError("it is truncated or incomplete: it has no manifest of an image; save it again")
    if here not in by_platform:
        raise ImageError(f"it is for {', '.join(sorted(by_platform))}; pull or build it with `--platform {here}`")
    chosen, *others = by_platform[here].values()
    if others:
        raise ImageError(f"it holds {len(others) + 1} images; save only one, by its name and tag")
    return chosen


def _images(archive: ImageArchive) -> list[_Parts]:
    if archive.has("index.json") and (found := list(_oci_images(archive))):
        return found
    if archive.has("manifest.json"):
        manifests = msgspec.convert(archive.read_json("manifest.json"), list[_DockerManifest])
        return [_Parts(one.config, [(name, 0) for name in one.layers or ()]) for one in manifests]
    if archive.has("index.json"):
        return []
    raise ImageError(
        "it has neither manifest.json nor index.json, so it is truncated or no image; "
        "create it with `docker save` (not `docker export`) or `skopeo copy`"
    )


def _oci_images(archive: ImageArchive) -> Iterator[_Parts]:
    names = ["index.json"]
    for name in names:  # the list grows during the loop
        manifest = msgspec.convert(archive.read_json(name), _OciManifest)
        layers = manifest.layers or []
        is_artifact = any(layer.media_type.endswith("json") for layer in layers)  # such as a signature
        if manifest.config is not None and not is_artifact and archive.has(manifest.config.path):
            yield _Parts(manifest.config.path, [(layer.path, layer.size) for layer in layers])

        platforms = {ATTESTATION}
        for listed in manifest.manifests or ():
            if not archive.has(listed.path):  # an index also lists the platforms that were not pulled
                continue
            if listed.platform is None or listed.platform.name not in platforms:
                names.append(listed.path)
            if listed.platform is not None and name != "index.json":  # of one image's variants, the first serves
                platforms.add(listed.platform.name)
        if len(names) > MAX_MANIFESTS:
            raise ImageError(f"it lists more than {MAX_MANIFESTS:,} manifests")


def _config_of(archive: ImageArchive, parts: _Parts) -> ImageConfig:
    settings = msgspec.convert(archive.read_json(parts.config), _ConfigFile).config or _Settings()
    variables = (line.partition("=") for line in settings.env or ())
    return ImageConfig(
        entrypoint=settings.entrypoint or (),
        command=settings.cmd or (),
        volumes=tuple(os.path.join("/", volume) for volume in settings.volumes or ()),
        environment={name: value for name, _, value in variables},
        user=settings.user or "",
        working_directory=os.path.join("/", settings.working_dir or ""),
        stop_signal=parse_stop_signal(settings.stop_signal),
    )
