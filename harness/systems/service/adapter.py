"""Turns the description of a service into a ``System``."""

from __future__ import annotations

import glob
import math
import os
import shutil
from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, ClassVar, TypeAlias

import trio

from harness.cluster.machines.image import ImageConfig, ImageError, read_config
from harness.cluster.network.direct_stream import connect
from harness.run.adapter_error import AdapterError
from harness.run.built_in_workloads import WORKLOADS
from harness.run.params import DEFAULT_CLIENTS
from harness.run.recorded_calls import PINNED_WRITERS
from harness.run.workload import Workload
from harness.systems.adapter_calls import FAILOVER_SHARE
from harness.systems.service.client_program import ClientProgram, ProgramSettings
from harness.systems.service.description import HEALTHY, LEADER, Description, own_workload, read_description
from harness.systems.service.http_client import HttpClient, SeenStatuses
from harness.systems.service.replies import UnknownOutcome, typed_reply
from harness.systems.service.shell_syntax import sets_variable
from harness.systems.service.variables import LISTED, node_variables, substitute, unknown_variables
from harness.systems.system import NotDone, Site, System

Client: TypeAlias = ClientProgram | HttpClient

ATTRIBUTES = {"keeps_startup_names", "scratch_files", "fault_s", "operation_timeout_s", "patience_s"}
"""The keys that set the attribute of ``System`` with their name."""

LATE_ANSWER_TIMEOUTS = 2
"""The operation timeouts after which a silent client program is replaced."""

_cached_config = cache(read_config)  # a run creates several adapters, and a compressed archive must be read whole


def adapter_for(file: Path) -> type[DescribedService]:
    """Return the adapter class for a TOML file. Raises ``ConfigError``."""
    description, warnings = read_description(file)
    models = [model for model in (description.model, *WORKLOADS) if not description.missing_requests(model)]
    can_name_leader = bool(description.client) or LEADER in description.http
    attributes = description.model_dump(include=ATTRIBUTES) | {
        "description": description,
        "workload_class": own_workload(file, description),
        "warnings": tuple(warnings),
        "folder": file.resolve().parent,
        "name": file.stem,
        "models": tuple(dict.fromkeys(models)),
        "has_leader": can_name_leader and description.has_leader is not False,
    }
    return type(DescribedService.__name__, (DescribedService,), attributes)


class DescribedService(System):
    """The base of the classes that ``adapter_for`` creates."""

    description: ClassVar[Description]
    workload_class: ClassVar[type[Workload] | None]  # if ``model`` names a Python file
    warnings: ClassVar[tuple[str, ...]]  # about the file
    folder: ClassVar[Path]  # that of the file

    ports = ("client",)
    own_network = True

    def __init__(self, model: str = "", chosen: Mapping[str, str] | None = None) -> None:
        super().__init__(model, chosen)
        self._clients: list[Client] = []
        self._idle: dict[str, list[Client]] = defaultdict(list)  # by host
        self._claimants: list[int] = []  # the nodes that say that they lead, the newest last
        self.statuses = SeenStatuses()
        self._has_seen_follower = False
        self._has_seen_rivals = False
        self._has_had_answer = False

    # --- nodes ---

    @property
    def image(self) -> Path | None:
        name = self.description.image
        return self.folder / os.path.expanduser(self._expand_here(name)) if name else None

    @property
    def _written_command(self) -> list[str]:
        """The words of a node's command that come from the file, with their variables."""
        return [*(self.description.entrypoint or ()), *self.description.command]

    def _image_command(self) -> list[str]:
        """Return the words that the image puts before those of the file, as in ``docker run``."""
        config = ImageConfig() if self.image is None else _cached_config(self.image)
        if self.description.entrypoint is not None:
            return []
        return [*config.entrypoint, *(() if self.description.command else config.command)]

    def _local(self, program: str) -> str:
        """Resolve a program with a relative path from the file's folder."""
        program = os.path.expanduser(program)
        return str(self.folder / program) if "/" in program else program

    def missing(self) -> str:
        if self.image is not None and not os.path.exists(self.image):
            if variables := node_variables(self.description.image):
                return f"`image` cannot use {variables[0]}, because all nodes run one image. Only $here works there"
            return f"{self.image} does not exist. `image` is a file or a folder, such as one from `docker save -o`"
        try:
            if not self._image_command() and not self._written_command:
                return "the image has no command; give a `command`"
        except ImageError as error:
            return str(error)

        programs = [(program, "") for program in self.description.client[:1]]
        if self.image is None:
            programs.append((self._written_command[0], self.description.environment.get("PATH", "")))
        for written, path in programs:
            if node_variables(written) or node_variables(path):  # only a start can tell
                continue
            program = self._local(self._expand_here(written))
            if not shutil.which(program, path=self._expand_here(path) or None):
                return f"{program} is not an executable file" if "/" in program else f"{program} is not on PATH"
        return ""

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        values = self._variables(site)
        line = []
        for word in self._image_command():
            line += self._arguments(word, self._without_image_variables(values, word))
        for word in self._written_command:
            line += self._arguments(word, values)
        if self.image is None:
            line[0] = self._local(line[0])
        return [line]

    def _arguments(self, word: str, values: Mapping[str, str]) -> list[str]:
        is_list = word in ("$peers", "${peers}") and self.description.peer_separator.isspace()
        return substitute(word, values).split() if is_list else [substitute(word, values)]

    def _without_image_variables(self, values: Mapping[str, str], word: str) -> dict[str, str]:
        """Leave out the names to which the image gives a value, in its environment or in the script ``word``."""
        assert self.image is not None
        own = _cached_config(self.image).environment
        return {name: value for name, value in values.items() if name not in own and not sets_variable(word, name)}

    def expand(self, text: str, site: Site) -> str:
        """Replace the variables of a node."""
        return substitute(text, self._variables(site))

    def expand_pattern(self, pattern: str, site: Site) -> str:
        """Replace the variables of a node in a pattern for paths. Their values match only themselves."""
        return substitute(pattern, {name: glob.escape(value) for name, value in self._variables(site).items()})

    def _expand_here(self, text: str) -> str:
        return substitute(text, {"here": str(self.folder)})

    def _variables(self, site: Site) -> dict[str, str]:
        peers = [substitute(self.description.peer, self._peer_variables(peer)) for peer in site.sites.values()]
        return self._peer_variables(site) | {"peers": self.description.peer_separator.join(peers)}

    def _peer_variables(self, site: Site) -> dict[str, str]:
        return {
            "name": site.host_name,
            "id": str(site.node),
            "address": site.advertise_host,
            "nodes": str(len(site.sites)),
            "here": str(self.folder),
        }

    def advice(self, log_tail: str) -> str:
        """Explain a node's error by a variable that was not replaced or a file beside the description, or return ""."""
        for variable in unknown_variables(" ".join([*self._written_command, *self.description.files.values()])):
            if variable in log_tail:
                return f"{variable} was not replaced. The variables are {LISTED}"
        for word in [] if self.image else self.description.command[1:]:
            if not os.path.isabs(word) and os.path.isfile(self.folder / word) and os.path.basename(word) in log_tail:
                return f"Each node runs in a folder of its own. For the file beside the TOML file, write $here/{word}"
        return ""

    # --- clients ---

    def workload(self) -> Workload:
        if self.workload_class and self.model == self.description.model:
            return self.workload_class()
        return super().workload()

    async def connect(self, site: Site) -> Client:
        await self._require_listener(site.advertise_host)
        return await self._take_client(site, site.advertise_host)

    async def ask(self, connection: Client, f: str, key: str | None, value: Any) -> Any:
        reply = await connection.ask(f, key, value)
        self._has_had_answer = True
        return typed_reply(self.model, f, reply)

    async def close(self, connection: Client) -> None:
        self._idle[connection.host].append(connection)

    def stop_clients(self) -> None:
        for client in self._clients:
            client.close()

    def extra_answer(self) -> str:
        """Stop the clients, and quote an answer that a program has given without a request, or return ""."""
        self.stop_clients()
        programs = (client for client in self._clients if isinstance(client, ClientProgram))
        return next(filter(None, (program.extra_answer for program in programs)), "")

    async def _require_listener(self, host: str) -> None:
        """Raise ``NotDone`` if the node is down. A program may report that as an unknown outcome, or wait."""
        port = self.description.port
        try:
            (await connect((host, port))).close()
        except OSError as error:
            raise NotDone(f"nothing listens at port {port} of the node's address or of 0.0.0.0") from error

    async def _take_client(self, site: Site, host: str) -> Client:
        client = self._idle[host].pop(0) if self._idle[host] else self._new_client(site, host)
        try:
            await client.prepare()
        except BaseException:
            self._idle[host].append(client)
            raise
        return client

    def _new_client(self, site: Site, host: str) -> Client:
        description = self.description
        client: Client
        if description.client:
            variables = {"HOST": host, "PORT": str(description.port), "NODE_NAME": site.host_name}
            program, *arguments = (self.expand(word, site) for word in description.client)
            settings = ProgramSettings(
                [self._local(program), *arguments],
                self.folder,
                os.environ | variables | {"PYTHONUNBUFFERED": "1"},
                site.directory.parents[1] / "client.log",
                first_answer_s=self.patience_s / 4,
                answer_s=LATE_ANSWER_TIMEOUTS * self.operation_timeout_s,
                may_buffer=lambda: not self._has_had_answer,
            )
            client = ClientProgram(settings, host)
        else:
            client = HttpClient(description.http, host, description.port, self.statuses)
        self._clients.append(client)
        return client

    # --- questions about the cluster ---

    async def _query(self, site: Site, f: str) -> bool:
        client = await self._take_client(site, site.bind_host)
        try:
            return bool(await self.ask(client, f, None, None))
        finally:
            await self.close(client)

    async def is_healthy(self, sites: Mapping[int, Site]) -> bool:
        for site in sites.values():
            try:
                await self._require_listener(site.bind_host)
                if not await self._query(site, HEALTHY):
                    raise NotDone(f"the reply to `{HEALTHY}` is false")
            except (NotDone, UnknownOutcome) as error:
                raise NotDone(f"{site.host_name}: {error}") from error

        for site in sites.values():
            await self._start_programs(site)
        return True

    async def _start_programs(self, site: Site) -> None:
        """Start the programs that a node's clients will need, so that their first operations do not time out."""
        host = site.advertise_host
        needed = math.ceil(DEFAULT_CLIENTS / len(site.sites)) + PINNED_WRITERS if self.description.client else 0
        while sum(client.host == host for client in self._clients) < needed:
            client = self._new_client(site, host)
            self._idle[host].append(client)
            await client.prepare()
            await client.ask(HEALTHY, None, None)

    async def leader(self, sites: Mapping[int, Site]) -> int | None:
        if not self.has_leader:
            return None

        claims: set[int] = set()
        errors: list[Exception] = []
        mistakes: list[AdapterError] = []  # in an exception group, their messages would be lost

        async def query(site: Site) -> None:
            try:
                is_leader = await self._query(site, LEADER)
            except (NotDone, UnknownOutcome) as error:
                errors.append(error)
            except AdapterError as mistake:
                mistakes.append(mistake)
            else:
                self._has_seen_follower |= not is_leader
                if is_leader:
                    claims.add(site.node)

        # A paused node must not use up the caller's time limit.
        with trio.move_on_after(0.8 * FAILOVER_SHARE * self.operation_timeout_s):
            async with trio.open_nursery() as nursery:
                for site in sites.values():
                    nursery.start_soon(query, site)
        if mistakes:
            raise mistakes[0]
        if errors and not claims:
            raise errors[0]

        # A leader that is cut off may not know that it has been replaced.
        self._claimants = [node for node in dict.fromkeys([*self._claimants, *sorted(claims)]) if node in claims]
        self._has_seen_rivals |= len(claims) == len(sites) > 1
        return self._claimants[-1] if claims else None

    @property
    def do_all_nodes_lead(self) -> bool:
        """Whether all nodes have claimed to lead at once, and none has ever denied it."""
        return self._has_seen_rivals and not self._has_seen_follower


def scratch_patterns(system: System, site: Site) -> tuple[str, ...]:
    """Return the ``scratch_files`` of any system, for one node."""
    if isinstance(system, DescribedService):
        return tuple(system.expand_pattern(pattern, site) for pattern in system.scratch_files)
    return tuple(system.scratch_files)


def file_warnings(adapter: type[System]) -> list[str]:
    """Return the warnings about the TOML file of any system, if it has one."""
    return list(adapter.warnings) if issubclass(adapter, DescribedService) else []
