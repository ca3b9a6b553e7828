"""Gives a node its own view of the files: an image or the host's files, with volumes and configuration files on top.

The volume ``/var/lib/store`` is the folder ``var/lib/store`` of the node's directory. The tracer relies on that.
"""

import os
import re
import shutil
import socket
from collections.abc import Sequence
from pathlib import Path

from telegraft.harness.cluster.machines import mounts, namespaces, users
from telegraft.harness.cluster.machines.confined_paths import ROOT, below, locate, remove_tree, resolve
from telegraft.harness.cluster.machines.image import Image, ImageError
from telegraft.harness.cluster.machines.namespaces import Namespace
from telegraft.harness.cluster.stop_signal import StopSignal
from telegraft.impl.runtime.output import ERROR_PREFIX

__all__ = ["NodeRoot", "remove_tree"]

DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
KERNEL_FOLDERS = ("/proc", "/sys", "/dev")
SHARED_MEMORY = "/dev/shm"
SETUP_FAILED = 125  # the exit code, as of `docker run`
STANDARD_ERROR = 2
SERVICE_UIDS = range(1, 65534)  # neither root nor nobody

USER_PROBLEM = re.compile(
    r"(chown|chgrp|ownership|set(res|re|e)?[ug]id|(set|init) ?groups|supplemental group|switch|su-exec|setpriv)"
    r".*(invalid argument|not permitted)"
    r"|(not|n't|never|refus\w+|how to) .*\b(as|by) (the |user )?\W?(root|superuser)\b"
    r"|\broot\b.* not (permitted|allowed|supported)",
    re.IGNORECASE,
)


class NodeRoot:
    """The files and the user of one node, through all its starts. The constructor raises ``ImageError``.

    What the node changes in its image goes to ``scratch``. The host's files in ``shared`` keep their paths.
    """

    def __init__(
        self,
        directory: Path,
        scratch: Path,
        *,
        image: Image | None,
        volumes: Sequence[str],
        user: str,
        shared: Sequence[Path],
    ) -> None:
        self._directory = directory.resolve()
        self._scratch = scratch.resolve()
        self._root = self._scratch / "root"
        self._shared_memory = self._scratch / "shm"
        self._image = image
        self._base = ROOT if image is None else image.root
        self._shared = [path.absolute() for path in shared]
        self._volumes: list[Path] = []
        self._files: dict[Path, Path] = {}  # those that cover the host's, by their path in the node

        self.stop_signal = StopSignal() if image is None else image.config.stop_signal
        self.environment: dict[str, str] = {}
        """The image's variables."""
        if image is None:
            self._user = users.look_up(user, None) if user else None
            self._working_directory = self._directory
        else:
            self._user = users.look_up(user or image.config.user, image.root)
            self._working_directory = ROOT / image.config.working_directory
            self.environment = {"PATH": DEFAULT_PATH, "HOME": self._user.home, **image.config.environment}

        try:
            self._root.mkdir(parents=True, exist_ok=True)
            self.clear_memory()
            self._overlay = None if image is None else mounts.Overlay(image.root, self._scratch)
            for volume in sorted(volumes, key=self._resolve):
                self._add_volume(volume)
            self._prepare_in_volume(self._working_directory, is_folder=True)
            for path in self._shared:
                self._prepare_in_volume(path, is_folder=path.is_dir())
        except (OSError, ValueError) as error:
            raise ImageError(f"the node's files cannot be set up: {error}") from error

    @property
    def volumes(self) -> Sequence[Path]:
        return self._volumes

    @property
    def working_directory(self) -> Path:
        return self._working_directory

    @property
    def user_ids(self) -> tuple[int, int] | None:
        """The node's user and group, unless they are those of the harness."""
        return None if self._user is None else (self._user.uid, self._user.gid)

    def clear_memory(self) -> None:
        """Empty the node's /dev/shm, as a power loss does."""
        if self._shared_memory.exists():
            remove_tree(self._shared_memory)
        self._shared_memory.mkdir()
        self._shared_memory.chmod(0o1777)

    def _resolve(self, path: str | Path) -> Path:
        """Return what a path means to the node before its first start."""
        hidden = self._volumes if self._image is None else ()  # an image's volumes start with its links
        return resolve(self._base, self._working_directory / path, hidden=hidden)

    def _is_in_volume(self, path: Path) -> bool:
        return any(map(path.is_relative_to, self._volumes))

    def is_host_file(self, path: str) -> bool:
        """Return whether the node sees this machine's file at a path without links, as other nodes then do too."""
        file = Path(path)
        is_own = self._is_in_volume(file) or file in self._files or file.is_relative_to(SHARED_MEMORY)
        return self._image is None and not is_own

    def _add_volume(self, volume: str) -> None:
        path = self._resolve(volume)
        original = below(self._base, path)
        if not volume.startswith("/"):
            raise ImageError(f"the volume {volume!r} must be an absolute path")
        if path == ROOT or any(map(path.is_relative_to, KERNEL_FOLDERS)):
            raise ImageError(f"the volume {volume} must not be /, or be in /proc, /sys or /dev")
        if any(map(os.path.isfile, (original, *original.parents))):
            raise ImageError(f"the volume {volume} must be a folder, but a file is in its way")
        if self._image is None and self._directory.is_relative_to(path):
            raise ImageError(f"the volume {volume} would hide the run's folder; choose another volume or --out")

        folder = locate(self._directory, path)
        folder.mkdir(0o755, parents=True, exist_ok=True)
        if self._is_in_volume(path):
            return
        self._volumes.append(path)
        if self._image is not None and original.is_dir() and not any(folder.iterdir()):
            _copy_tree(original, folder)

    def _prepare_in_volume(self, path: Path, *, is_folder: bool) -> None:
        """Create now what ``enter`` would, so that it does not count as an unsynced change by the node."""
        path = self._resolve(path)
        if self._is_in_volume(path):
            mounts.make_mount_point(locate(self._directory, path), is_folder=is_folder)

    def write_file(self, path: str, text: str) -> None:
        """Before the first start, put a file where the node sees it at ``path``. Raises ``ImageError``."""
        try:
            file = self._place_file(self._resolve(path))
            file.parent.mkdir(0o755, parents=True, exist_ok=True)
            file.unlink(missing_ok=True)  # it may be read-only, or have other names
            file.write_text(text, encoding="utf-8")
            file.chmod(0o755 if text.startswith("#!") else 0o644)
        except (OSError, ValueError) as error:
            raise ImageError(f"the node's file {path} cannot be written: {error}") from error

    def _place_file(self, path: Path) -> Path:
        if self._is_in_volume(path):
            return locate(self._directory, path)
        if self._overlay is None and path.is_relative_to(self._directory):
            return path

        original = below(self._base, path)
        if any(map(path.is_relative_to, KERNEL_FOLDERS)):
            raise OSError("it is in /proc, /sys or /dev")
        if os.path.isdir(original) or any(map(os.path.isfile, original.parents)):
            raise OSError("it is a folder, or below a file")
        if self._overlay is not None:
            return locate(self._overlay.changes, path)
        self._files[path] = below(self._scratch / "files", path)
        return self._files[path]

    def enter(self) -> None:
        """Between fork and exec, give this process the node's files and user. It needs ``CAP_SYS_ADMIN``.

        A failure is written to the node's log and ends the process, because ``subprocess`` would drop its message.
        Nothing can be imported afterwards.
        """
        try:
            if self._overlay is None:
                self._mount_host()
            else:
                self._mount_image(self._overlay)
            namespaces.change_root(self._root)

            if self._user is not None:
                namespaces.become_only_user(self._user.uid, self._user.gid)
            elif os.geteuid() != 0:  # the tracer can attach to a process with capabilities only in a nested namespace
                namespaces.become_only_user(os.geteuid(), os.getegid())
            os.chdir(self._working_directory)  # only now can no link through /proc lead to the host's files
        except Exception as error:
            message = f"{ERROR_PREFIX}Telegraft cannot set up the node's files: {error}\n"
            os.write(STANDARD_ERROR, os.fsencode(message))
            os._exit(SETUP_FAILED)

    def _mount_host(self) -> None:
        namespaces.unshare(Namespace.MOUNT)
        mounts.mount_host(self._root, [*self._volumes, *self._files], self._scratch / "stand_ins")
        self._mount_own_files()

    def _mount_image(self, overlay: mounts.Overlay) -> None:
        names = {"hosts": Path("/etc/hosts").read_bytes(), "hostname": os.fsencode(f"{socket.gethostname()}\n")}
        overlay.join(self._root)
        namespaces.unshare(Namespace.MOUNT)
        mounts.mount_devices(self._root)
        self._mount_own_files()

        for name, content in names.items():
            (self._scratch / name).write_bytes(content)
            mounts.bind_into(self._root, self._scratch / name, Path("/etc", name))
        mounts.make_mount_point(locate(self._root, "/etc/resolv.conf"), is_folder=False)
        mounts.make_mount_point(locate(self._root, self._working_directory), is_folder=True)
        mounts.mount_kernel_files(self._root)  # last, so that no link makes the steps above create anything there

    def _mount_own_files(self) -> None:
        if self._image is None:
            mounts.bind_into(self._root, self._shared_memory, Path(SHARED_MEMORY))
        else:  # a container's ends with its processes
            mounts.mount_new(self._root, SHARED_MEMORY, "tmpfs", "mode=1777")
        if self._image is None and self._directory.is_relative_to(SHARED_MEMORY):
            mounts.bind_into(self._root, self._directory, self._directory)

        for volume in self._volumes:
            folder = locate(self._directory, volume)
            folder.mkdir(0o755, parents=True, exist_ok=True)  # a fault may have wiped the directory
            mounts.bind_into(self._root, folder, volume)
        for path, file in self._files.items():
            mounts.bind_into(self._root, file, path)
        for path in self._shared:
            if path.exists():
                mounts.bind_into(self._root, path, path)

    def advice(self, log_tail: str) -> str:
        """Return what to do if the log shows that the node needs another user, or else ""."""
        uid = os.geteuid() if self._user is None else self._user.uid
        if not USER_PROBLEM.search(log_tail):
            return ""

        known = [] if self._image is None else users.users_of(self._image.root)
        names = [user.name for user in known if user.uid in SERVICE_UIDS and user.uid != uid]
        name = names[-1] if names else "1000"  # an image adds its service's user last
        return (
            "A node has only one user, so it cannot switch to another or give files away. "
            f'Start it as the user that the server runs as, such as with user = "{name}".'
        )


def _copy_tree(source: Path, target: Path) -> None:
    """Copy a folder. Hard links stay links, so the copy is no larger than the image."""
    copies: dict[int, str] = {}

    def copy_file(original: str, copy: str) -> None:
        first = copies.setdefault(os.stat(original).st_ino, copy)
        if first == copy:
            shutil.copy2(original, copy)
        else:
            os.link(first, copy)

    shutil.copytree(source, target, symlinks=True, copy_function=copy_file, dirs_exist_ok=True)
