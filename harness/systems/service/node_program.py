"""Turns the keys of a file's top level, or of one tier, into the image, the command and the variables of each node."""

import glob
import os
import shutil
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from telegraft.harness.cluster import step_log
from telegraft.harness.cluster.machines.image import ImageConfig, ImageError, read_config
from telegraft.harness.systems.service.commands import Invocation
from telegraft.harness.systems.service.description import NodeKeys
from telegraft.harness.systems.service.plain_paths import PlainPaths
from telegraft.harness.systems.service.shell_syntax import sets_variable
from telegraft.harness.systems.service.variables import (
    LISTED,
    NAMES,
    STEPS,
    node_variables,
    substitute,
    unknown_variables,
    uses_steps,
)
from telegraft.harness.systems.system import Site

_cached_config = cache(read_config)  # a run creates several adapters, and a compressed archive must be read whole


def number_in_tier(site: Site) -> int:
    return site.node - min(site.sites, default=1) + 1


def steps_file(site: Site) -> Path:
    return site.directory.parents[1] / step_log.FILE


@dataclass(frozen=True)
class NodeProgram:
    keys: NodeKeys
    folder: Path  # that of the file
    plain_paths: PlainPaths
    variables: tuple[str, ...] = NAMES

    @property
    def logs_steps(self) -> bool:
        """Whether the nodes are told ``$steps``."""
        if STEPS not in self.variables:
            return False
        keys = self.keys
        texts = [*self._image_command(), *self._written_command, *keys.environment.values(), *keys.files.values()]
        return any(map(uses_steps, texts))

    @property
    def image(self) -> Path | None:
        name = self.keys.image
        return self.folder / os.path.expanduser(self._expand_here(name)) if name else None

    @property
    def _written_command(self) -> list[str]:
        """The words of a node's command that come from the file, with their variables."""
        return [*(self.keys.entrypoint or ()), *self.keys.command]

    def _image_command(self) -> list[str]:
        """Return the words that the image puts before those of the file, as in ``docker run``."""
        config = ImageConfig() if self.image is None else _cached_config(self.image)
        if self.keys.entrypoint is not None:
            return []
        return [*config.entrypoint, *(() if self.keys.command else config.command)]

    def local(self, program: str) -> str:
        """Resolve a program with a relative path from the file's folder."""
        program = os.path.expanduser(program)
        return str(self.folder / program) if "/" in program else program

    def missing(self) -> str:
        if self.image is not None and not os.path.exists(self.image):
            if variables := node_variables(self.keys.image):
                return f"`image` cannot use {variables[0]}, because all nodes run one image. Only $here works there"
            return f"{self.image} does not exist. `image` is a file or a folder, such as one from `docker save -o`"
        try:
            if not self._image_command() and not self._written_command:
                return "the image has no command; give a `command`"
        except ImageError as error:
            return str(error)

        if self.image is not None:
            return ""
        return self.missing_executable(self._written_command[0], self.keys.environment.get("PATH", ""))

    def missing_executable(self, written: str, path: str = "") -> str:
        """Return why a program cannot be run on this machine, or ""."""
        if node_variables(written) or node_variables(path):  # only a start can tell
            return ""
        program = self.local(self._expand_here(written))
        if shutil.which(program, path=self._expand_here(path) or None):
            return ""
        if "=" in written:
            return f"{written} is not a program. To set a variable, put `env` before it"
        return f"{program} is not an executable file" if "/" in program else f"{program} is not on PATH"

    def command(self, site: Site) -> list[str]:
        values = self._variables(site)
        line: list[str] = []
        for word in self._image_command():
            line += self._arguments(word, self._without_image_variables(values, word))
        for word in self._written_command:
            line += self._arguments(word, values)
        if self.image is None:
            line[0] = self.local(line[0])
        return line

    def _arguments(self, word: str, values: Mapping[str, str]) -> list[str]:
        is_list = word in ("$peers", "${peers}") and self.keys.peer_separator.isspace()
        text = substitute(word, values, self.plain_paths)
        return text.split() if is_list else [text]

    def _without_image_variables(self, values: Mapping[str, str], word: str) -> dict[str, str]:
        """Leave out the names to which the image gives a value, in its environment or in the script ``word``."""
        assert self.image is not None
        own = _cached_config(self.image).environment
        return {name: value for name, value in values.items() if name not in own and not sets_variable(word, name)}

    def expand(self, text: str, site: Site) -> str:
        """Replace the variables of a node."""
        return substitute(text, self._variables(site), self.plain_paths)

    def expand_path(self, path: str, site: Site) -> str:
        """The same for a path that no program reads, and which therefore names the real folders."""
        return substitute(path, self._variables(site, str))

    def client_command(self, words: Sequence[str], site: Site, own: Mapping[str, str]) -> list[str]:
        """Return a command that is no node. A script in a word keeps the variables that it sets, as in ``id=7``."""
        values = {**self._variables(site), **own}
        line: list[str] = []
        for word in words:
            unset = {name: value for name, value in values.items() if not sets_variable(word, name)}
            line.append(substitute(word, unset, self.plain_paths))
        return [self.local(line[0]), *line[1:]]

    def invocation(self, words: Sequence[str], site: Site, own: Mapping[str, str]) -> Invocation:
        """Prepare ``load`` or ``check``."""
        return Invocation(self.client_command(words, site, own), self.folder, {**os.environ, **own})

    def expand_pattern(self, pattern: str, site: Site) -> str:
        """Replace the variables of a node in a pattern for paths. Their values match only themselves."""
        values = self._variables(site, str)
        return substitute(pattern, {name: glob.escape(value) for name, value in values.items()})

    def _expand_here(self, text: str) -> str:
        return substitute(text, {"here": str(self.folder)})

    def _variables(self, site: Site, spell: Callable[[Path], str] | None = None) -> dict[str, str]:
        """``spell`` gives the text of a path, instead of its plain one."""
        spell = spell or self.plain_paths.of
        here = {"here": spell(self.folder)}
        of_peers = [self._peer_variables(peer) | here for peer in site.sites.values()]
        peers = [substitute(self.keys.peer, values, self.plain_paths) for values in of_peers]
        steps = {STEPS: spell(steps_file(site))} if STEPS in self.variables else {}
        return self._peer_variables(site) | here | steps | {"peers": self.keys.peer_separator.join(peers)}

    def _peer_variables(self, site: Site) -> dict[str, str]:
        return {
            "name": site.host_name,
            "id": str(number_in_tier(site)),
            "address": site.advertise_host,
            "nodes": str(len(site.sites)),
        }

    def advice(self, log_tail: str) -> str:
        """Explain a node's error by a variable that was not replaced or a file beside the description, or return ""."""
        for variable in unknown_variables(
            " ".join([*self._written_command, *self.keys.files.values()]), self.variables
        ):
            if variable in log_tail:
                return f"{variable} was not replaced. The variables are {LISTED}"
        for word in [] if self.image else self.keys.command[1:]:
            if not os.path.isabs(word) and os.path.isfile(self.folder / word) and os.path.basename(word) in log_tail:
                return f"Each node runs in a folder of its own. For the file beside the TOML file, write $here/{word}"
        return ""
