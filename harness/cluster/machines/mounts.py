"""The mounts from which a node's root is built, in a mount namespace of its own. All functions raise ``OSError``."""

import hashlib
import os
import socket
import stat
import struct
import weakref
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from telegraft.harness.cluster.machines import namespaces
from telegraft.harness.cluster.machines.confined_paths import below, locate
from telegraft.harness.cluster.machines.namespaces import Namespace

DEVICES = ("null", "zero", "full", "random", "urandom", "tty")
DEVICE_LINKS = {"fd": "/proc/self/fd", "stdin": "fd/0", "stdout": "fd/1", "stderr": "fd/2", "ptmx": "pts/ptmx"}
KERNEL_SETTINGS = ("/sys", "/proc/sys", "/proc/sysrq-trigger", "/proc/irq")

DESCRIPTOR = struct.Struct("i")


class Overlay:
    """An image with one node's changes, mounted once for all starts of the node.

    A second mount would give the same files other identities, and the tracer would miss that a start reads what an
    earlier one has written. So the first start leaves its mount namespace in a socket, where later ones find it.
    """

    def __init__(self, image: Path, scratch: Path) -> None:
        self.changes = scratch / "changes"
        self._folders = {"lowerdir": image, "upperdir": self.changes, "workdir": scratch / "work"}
        for folder in self._folders.values():
            folder.mkdir(0o755, exist_ok=True)

        self._sender, self._receiver = socket.socketpair()
        weakref.finalize(self, self._sender.close)
        weakref.finalize(self, self._receiver.close)

    def join(self, target: Path) -> None:
        """Move into the mount namespace that has the overlay at ``target``."""
        flags = socket.MSG_PEEK | socket.MSG_DONTWAIT | socket.MSG_CMSG_CLOEXEC
        try:
            _, [(_, _, kept)], _, _ = self._receiver.recvmsg(1, socket.CMSG_SPACE(DESCRIPTOR.size), flags)
        except BlockingIOError:
            namespaces.unshare(Namespace.MOUNT)
            self._mount(target)
            kept = DESCRIPTOR.pack(os.open("/proc/self/ns/mnt", os.O_RDONLY))
            self._sender.sendmsg([b"."], [(socket.SOL_SOCKET, socket.SCM_RIGHTS, kept)])
        else:
            os.setns(*DESCRIPTOR.unpack(kept))

    def _mount(self, target: Path) -> None:
        # By descriptor, because commas and colons in a path would separate options.
        options = [f"{name}=/proc/self/fd/{os.open(path, os.O_PATH)}" for name, path in self._folders.items()]
        try:
            namespaces.mount("overlay", target, kind="overlay", options=",".join([*options, "userxattr"]))
        except OSError as error:
            needs = "an image needs Linux 5.12 or newer, and that folder must not be on NFS or on an overlay"
            raise OSError(f"{error}; {needs}") from error


def make_mount_point(path: Path, *, is_folder: bool) -> None:
    if is_folder:
        path.mkdir(0o755, parents=True, exist_ok=True)
    elif not os.path.lexists(path):
        path.parent.mkdir(0o755, parents=True, exist_ok=True)
        path.touch(exist_ok=False)


def bind_into(root: Path, source: Path, path: Path) -> None:
    """Show the host's ``source`` at ``path`` of the future root."""
    target = locate(root, path)
    make_mount_point(target, is_folder=source.is_dir())
    namespaces.bind(source, target)


def mount_new(root: Path, path: str, kind: str, options: str) -> Path:
    target = locate(root, path)
    make_mount_point(target, is_folder=True)
    namespaces.mount(kind, target, kind=kind, options=options)
    return target


def mount_devices(root: Path) -> None:
    """Provide the devices of a container, and so none of the host's disks."""
    folder = mount_new(root, "/dev", "tmpfs", "mode=755")
    for device in (Path("/dev", name) for name in DEVICES):
        if device.exists():
            bind_into(root, device, device)
    for name, target in DEVICE_LINKS.items():
        (folder / name).symlink_to(target)
    mount_new(root, "/dev/pts", "devpts", "newinstance,ptmxmode=666")


def mount_kernel_files(root: Path) -> None:
    """Provide /proc and /sys. Settings are read-only, because entry points tune them wherever they can."""
    bind_into(root, Path("/proc"), Path("/proc"))
    for path in map(Path, KERNEL_SETTINGS):
        if path.exists():
            bind_into(root, path, path)
            namespaces.make_read_only(locate(root, path))


def mount_host(root: Path, mount_points: Iterable[Path], stand_ins: Path) -> None:
    """Show the host's files at ``root``, such that creating these mount points does not change the host.

    A folder that lacks one is covered by a folder of ``stand_ins``, into which its entries are bound. An overlay would
    not do: in a user namespace, it can neither span mounts nor change the folders of other users.
    """
    namespaces.bind("/", root)
    for folder in sorted({folder for path in mount_points for folder in _obstacles(path)}):
        stand_in = stand_ins / hashlib.sha256(bytes(folder)).hexdigest()
        make_mount_point(stand_in, is_folder=True)
        namespaces.bind(stand_in, below(root, folder))
        with suppress(PermissionError):
            for entry in folder.iterdir():
                _show_entry(entry, below(root, entry))


def _show_entry(entry: Path, target: Path) -> None:
    with suppress(FileNotFoundError, FileExistsError, PermissionError):  # the host's folder may be changing
        if entry.is_symlink():
            target.symlink_to(entry.readlink())
        elif not target.is_symlink():
            make_mount_point(target, is_folder=entry.is_dir())
            namespaces.bind(entry, target)


def _obstacles(path: Path) -> Iterator[Path]:
    """Yield the host's folders on the way to ``path`` that lack the next name, or that the node may not search."""
    for folder, child in pairwise([*reversed(path.parents), path]):
        if not os.path.lexists(child):
            yield folder
            return
        status = folder.stat()
        if os.geteuid() == 0 and status.st_uid != 0 and not status.st_mode & stat.S_IXOTH:
            yield folder  # root can search it now, but not from a user namespace
