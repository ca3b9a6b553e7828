"""Builds images for tests from the programs of this machine."""

import hashlib
import io
import json
import re
import shutil
import subprocess
import tarfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from telegraft.harness.cluster.machines.image import host_architecture


class Special(NamedTuple):
    """An entry without content."""

    kind: bytes
    target: str = ""
    mode: int = 0o755


FOLDER = Special(tarfile.DIRTYPE)
Files = Mapping[str, str | bytes | Path | Special]
"""The entries of a tar file: the content, or a local file that has it. All files are executable."""


def link(target: str | Path) -> Special:
    return Special(tarfile.SYMTYPE, str(target))


def hard_link(target: str | Path) -> Special:
    return Special(tarfile.LNKTYPE, str(target))


def programs(*names: str | Path) -> dict[str, Path]:
    """Return programs with their shared libraries. A name from PATH goes to /bin, and an absolute path stays."""
    files = {str(Path("/bin", name)): Path(shutil.which(name) or name) for name in names}
    listing = subprocess.run(["ldd", *files.values()], capture_output=True, text=True, check=False).stdout
    return files | {library: Path(library) for library in re.findall(r"(/\S+) \(0x", listing)}


def tar_of(files: Files) -> bytes:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as tar:
        for name, entry in files.items():
            member = tarfile.TarInfo(name)
            member.mode = 0o755
            content = b""
            if isinstance(entry, Special):
                member.type, member.linkname, member.mode = entry
            elif isinstance(entry, Path):
                content = entry.read_bytes()
            else:
                content = entry.encode() if isinstance(entry, str) else entry
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    return output.getvalue()


def save_image(path: Path, layers: Sequence[Files | bytes], **settings: object) -> Path:
    """Write an archive as ``docker save`` does. The settings have Docker's names, such as ``Cmd`` and ``User``."""
    tars = {f"{n}/layer.tar": one if isinstance(one, bytes) else tar_of(one) for n, one in enumerate(layers)}
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(tar).hexdigest()}" for tar in tars.values()]}
    config = {"os": "linux", "architecture": host_architecture(), "config": settings, "rootfs": rootfs}
    manifest = [{"Config": "config.json", "Layers": list(tars)}]
    path.write_bytes(tar_of({**tars, "config.json": json.dumps(config), "manifest.json": json.dumps(manifest)}))
    return path
