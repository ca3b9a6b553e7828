"""Writes the shell script that starts a node on a copy of a crash image, without the harness.

The script uses the host's network, so it is only for a node that did so in its run.
``telegraft.harness.crash_images.reproduction.cluster_script`` starts all others.
"""

import os
import re
import shlex
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from telegraft.harness.systems.service.plain_paths import PlainPaths

SCRIPT = "start.sh"

FIND_IMAGE = (
    'image=$(CDPATH= cd -- "$(dirname -- "$0")" && pwd -P)',
    '[ -d "$image/data" ] || { echo "There is no crash image beside this script." >&2; exit 1; }',
)

REFUSE_PATH = 'echo "Move this folder to a path without spaces or special characters first." >&2; exit 1'

WORD = re.compile(r"[\w./+-]+")
SCRIPT_BYTES = 16 * 1024

MOUNT_FUNCTIONS = r"""
mkdir -p "$copy.mounts"
mount -t tmpfs tmpfs "$copy.mounts"

# Cover a folder with one in memory that shows the same entries, so that new names do not reach the host.
cover() {
  new=$(mktemp -d "$copy.mounts/XXXXXX")
  mount -t tmpfs stand-in "$new"
  for entry in "$1"/* "$1"/.[!.]* "$1"/..?*; do
    shown="$new/${entry##*/}"
    if [ -L "$entry" ]; then cp -P "$entry" "$shown"
    elif [ -d "$entry" ]; then mkdir "$shown"; mount --rbind "$entry" "$shown"
    elif [ -e "$entry" ]; then touch "$shown"; mount --rbind "$entry" "$shown"
    fi
  done
  if [ "$1" = / ]; then
    PATH="$PATH:/usr/sbin:/sbin" pivot_root "$new" "$(mktemp -d "$new/.host.XXXXXX")"
  else
    mount --rbind "$new" "$1"
  fi
}

# Show the file or folder $1 at the path $2, which need not exist.
show() {
  target=$(realpath -m "$2")
  if [ ! -e "$target" ]; then
    folder=$target
    until [ -d "$folder" ]; do folder=$(dirname "$folder"); done
    [ "$(findmnt -no SOURCE -T "$folder" | tail -n 1)" = stand-in ] || cover "$folder"
    mkdir -p "$(dirname "$target")"
    if [ -d "$1" ]; then mkdir "$target"; else touch "$target"; fi
  fi
  mount --bind "$1" "$target"
}
"""
"""They run in a mount namespace of the node's own."""


@dataclass
class Launch:
    """How a node is started. Its lines expect the script's folder in ``$image``, and the node's files in ``$copy``."""

    directory: Path
    commands: Sequence[Sequence[str]]
    ports: Sequence[int] = ()
    variables: Mapping[str, str] = field(default_factory=dict)
    volumes: Sequence[Path] = ()
    files: dict[Path, str] = field(default_factory=dict)  # those outside the directory and the volumes
    user: tuple[int, int] | None = None  # with its group
    container_image: Path | None = None
    file_prefix: str = "file"  # of the copies of ``files`` beside the script
    plain_paths: PlainPaths = field(default_factory=PlainPaths)

    def write(self, folder: Path) -> None:
        """Write the script into the folder that has the image ``data``."""
        lines = [
            "#!/bin/sh",
            "# Starts the node on a new copy of the crash image beside this file.",
            "set -e",
            *FIND_IMAGE,
            'copy="$image/copy-of-image"',
            "# The files may name the node's directory, so the copy replaces that unless this folder has moved.",
            f'if [ "$image" = {shlex.quote(str(folder))} ]; then copy={shlex.quote(str(self.directory))}; fi',
            'mkdir -p "$(dirname -- "$copy")"',
            "# The findings of a run share that directory. The node inherits this lock, and holds it until it exits.",
            'exec 9>"$copy.lock"',
            'command -v flock >/dev/null || { echo "This script needs flock, from util-linux." >&2; exit 1; }',
            'flock -n 9 || { echo "The node of another start.sh still runs in $copy. Stop it first." >&2; exit 1; }',
            'echo "Replacing $copy with a copy of $image/data." >&2',
            'rm -rf "$copy"',
            'mkdir -p "$copy"',
            'cp -a "$image/data/." "$copy"',
            'cd "$copy"',
            f'echo "Starting the node{self._on_ports()}. Stop it with Ctrl-C." >&2',
            *self.on_host(),
        ]
        (folder / SCRIPT).write_bytes(os.fsencode("\n".join(lines) + "\n"))

    def write_files(self, folder: Path) -> None:
        for number, text in enumerate(self.files.values(), 1):
            file = folder / f"{self.file_prefix}-{number}"
            file.write_text(text, encoding="utf-8")
            file.chmod(0o755 if text.startswith("#!") else 0o644)

    def note(self) -> str:
        """Say what the script does."""
        return f"{SCRIPT} replaces the node's files with a copy of the image, and starts it{self._on_ports()}."

    def _on_ports(self) -> str:
        return f" on port {', '.join(map(str, self.ports))}" if self.ports else ""

    def _mounts(self) -> Iterator[tuple[str, Path]]:
        """Yield each source as a shell word, with its target."""
        yield from ((f'"$copy"{shlex.quote(str(volume))}', volume) for volume in self.volumes)
        yield from ((f'"$image/{self.file_prefix}-{number}"', path) for number, path in enumerate(self.files, 1))
        if self.plain_paths.root:
            yield '"$links"', self.plain_paths.root

    def _restore_links(self) -> Iterator[str]:
        """The commands and the node's files may have the run's plain paths, whose links have ended with it."""
        if not (root := self.plain_paths.root):
            return
        yield 'export links="$(mktemp -d -p /dev/shm)"'
        for place, real in self.plain_paths.stand_ins.items():
            folder = f'"$links/{place.relative_to(root)}"'
            yield f"mkdir -p {folder}"
            yield f"find {shlex.quote(str(real))} -mindepth 1 -maxdepth 1 -exec ln -st {folder} {{}} + || true"
        for link, real in self.plain_paths.links.items():
            yield f'ln -sT {shlex.quote(str(real))} "$links/{link.relative_to(root)}"'

    def on_host(self) -> Iterator[str]:
        """Yield the lines that run the node's commands until its server exits."""
        yield from self._require_plain_path()
        yield from self._restore_links()
        texts = [*(word for command in self.commands for word in command), *self.files.values()]
        if folders := _program_folders(texts):
            yield f'export PATH={shlex.quote(os.pathsep.join(folders))}:"$PATH"'
        mounts = [f"show {source} {shlex.quote(str(target))}" for source, target in self._mounts()]
        prefix = ["env", *self._assignments()] if self.variables else []
        if mounts or self.user:
            uid, gid = self.user or (os.geteuid(), os.getegid())
            prefix = ["unshare", f"--map-user={uid}", f"--map-group={gid}", *prefix]
        if mounts:
            yield "export image copy"
            set_up = shlex.quote("\n".join([MOUNT_FUNCTIONS, *mounts, 'cd "$copy"', 'exec "$@"']))
            prefix = ["unshare --map-root-user --mount sh -ec", set_up, "sh", *prefix]

        server, *others = (" ".join([*prefix, *map(self._word, command)]) for command in self.commands)
        if not others:
            yield f"exec {server}"
            return
        yield f"{server} & server=$! others="
        yield "trap 'kill $server $others 2>/dev/null || true' EXIT INT TERM"
        yield from (f'{command} & others="$others $!"' for command in others)
        yield "wait $server"

    def in_container(self, options: str) -> Iterator[str]:
        """Yield the lines that run the node's container with these further options of ``docker run``."""
        yield from self._require_plain_path()
        yield from self._restore_links()
        program, *arguments = map(self._word, self.commands[0])
        words = ["exec docker run --rm", options]
        if self.user:
            words.append('--user "$(id -u):$(id -g)"' if os.geteuid() else f"--user {self.user[0]}:{self.user[1]}")
            if not os.geteuid():  # in the run, the node's user has owned all its files
                yield f'chown -R {self.user[0]}:{self.user[1]} "$copy"'
        words += [f"--volume {source}:{shlex.quote(str(target))}" for source, target in self._mounts()]
        words += [f"--env {assignment}" for assignment in self._assignments()]
        yield " ".join([*words, "--entrypoint", program, '"${IMAGE:?set it to the container image}"', *arguments])

    def _require_plain_path(self) -> Iterator[str]:
        """The copy's path replaces that of the directory in the commands. In a script among them, it would be code."""
        texts = [*self.variables.values(), *(word for command in self.commands for word in command)]
        directory = str(self.directory)
        surroundings = (text.replace(directory, "/") for text in texts if directory in text)
        if any(shlex.quote(text) != text for text in surroundings):
            yield f'case "$copy" in {shlex.quote(directory)}) ;; *[!A-Za-z0-9_./+-]*) {REFUSE_PATH} ;; esac'

    def _assignments(self) -> list[str]:
        return [self._word(f"{name}={value}") for name, value in self.variables.items()]

    def _word(self, text: str) -> str:
        return '"$copy"'.join(map(shlex.quote, text.split(str(self.directory))))


def _program_folders(texts: Sequence[str]) -> list[str]:
    """Return the folders of PATH with a program that is named in these texts, or in a script that they name.

    Users send the start script to others, so it must not list what else they have installed.
    """
    words = {word for text in texts for word in (text, *WORD.findall(text))}
    scripts = [_script_text(shutil.which(word) or word) for word in words]
    words.update(word for script in scripts for word in WORD.findall(script))
    used = {Path(program).parent for program in map(shutil.which, words) if program}
    return [folder for folder in dict.fromkeys(os.get_exec_path()) if Path(folder) in used]


def _script_text(path: str) -> str:
    """Return the beginning of a script, or "" for anything else."""
    if not os.path.isfile(path) or not (path.endswith(".sh") or os.access(path, os.X_OK)):
        return ""
    with suppress(OSError), open(path, "rb") as file:
        head = file.read(SCRIPT_BYTES)
        if head.startswith(b"#!") or path.endswith(".sh"):
            return os.fsdecode(head)
    return ""
