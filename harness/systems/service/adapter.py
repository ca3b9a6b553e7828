"""Turns the description of a service into a ``System``."""

from __future__ import annotations

import math
import os
import re
import shutil
from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import cache, cached_property
from pathlib import Path
from typing import Any, ClassVar, TypeAlias

import trio

from harness.cluster.machines.image import ImageError, read_config
from harness.cluster.network.direct_stream import connect
from harness.run.adapter_error import AdapterError
from harness.run.built_in_workloads import WORKLOADS
from harness.run.params import DEFAULT_CLIENTS
from harness.run.recorded_calls import PINNED_WRITERS
from harness.systems.adapter_calls import FAILOVER_SHARE
from harness.systems.service.client_program import ClientProgram, ProgramSettings
from harness.systems.service.description import HEALTHY, LEADER, Description, read_description
from harness.systems.service.http_client import HttpClient
from harness.systems.service.replies import UnknownOutcome, typed_reply
from harness.systems.system import NotDone, Site, System

Client: TypeAlias = ClientProgram | HttpClient

VARIABLE = re.compile(r"\$(\w+)|\$\{(\w+)\}")

ATTRIBUTES = {"keeps_startup_names", "scratch_files", "fault_s", "operation_timeout_s", "patience_s"}
"""The keys that set the attribute of ``System`` with their name."""

LATE_ANSWER_TIMEOUTS = 2
"""The operation timeouts after which a silent client program is replaced."""

_cached_config = cache(read_config)  # a run creates several adapters, and a gzipped archive must be read whole


def adapter_for(file: Path) -> type[DescribedService]:
    """Return the adapter class for a TOML file. Raises ``ConfigError``."""
    description = read_description(file)
    models = [model for model in (description.model, *WORKLOADS) if not description.missing_requests(model)]
    can_name_leader = bool(description.client) or LEADER in description.http
    attributes = description.model_dump(include=ATTRIBUTES) | {
        "description": description,
        "folder": file.resolve().parent,
        "name": file.stem,
        "models": tuple(dict.fromkeys(models)),
        "has_leader": can_name_leader and description.has_leader is not False,
    }
    return type(DescribedService.__name__, (DescribedService,), attributes)


class DescribedService(System):
    """The base of the classes that ``adapter_for`` creates."""

    description: ClassVar[Description]
    folder: ClassVar[Path]  # that of the file

    ports = ("client",)
    own_network = True

    def __init__(self, model: str = "", chosen: Mapping[str, str] | None = None) -> None:
        super().__init__(model, chosen)
        self._clients: list[Client] = []
        self._idle: dict[str, list[Client]] = defaultdict(list)  # by host
        self._claimants: list[int] = []  # the nodes that say that they lead, the newest last

    # --- nodes ---

    @property
    def image(self) -> Path | None:
        return self.folder / os.path.expanduser(self.description.image) if self.description.image else None

    @cached_property
    def _command(self) -> list[str]:
        """The command with its variables. It combines with the image's as in ``docker run``."""
        entrypoint = self.description.entrypoint
        command = self.description.command
        if self.image is None:
            program, *arguments = (entrypoint or []) + command
            return [self._local(program), *arguments]
        if entrypoint is not None:
            return [*entrypoint, *command]
        config = _cached_config(self.image)
        return [*config.entrypoint, *(command or config.command)]

    def _local(self, program: str) -> str:
        """Resolve a program with a relative path from the file's folder."""
        program = _substitute(os.path.expanduser(program), {"here": str(self.folder)})
        return str(self.folder / program) if "/" in program else program

    def missing(self) -> str:
        if self.image is not None and not os.path.exists(self.image):
            return f"{self.image} does not exist. `image` is a file or a folder, such as one from `docker save -o`"
        try:
            if not self._command:
                return "the image has no command; give a `command`"
        except ImageError as error:
            return str(error)

        programs = [(program, os.environ.get("PATH")) for program in self.description.client[:1]]
        if self.image is None:
            programs.append((self._command[0], self.description.environment.get("PATH")))
        for program, path in programs:
            if not shutil.which(self._local(program), path=path):
                return f"{program} is not an executable file" if "/" in program else f"{program} is not on PATH"
        return ""

    def commands(self, site: Site) -> Sequence[Sequence[str]]:
        line = []
        for word in self._command:
            is_list = word in ("$peers", "${peers}") and self.description.peer_separator.isspace()
            line += self.expand(word, site).split() if is_list else [self.expand(word, site)]
        return [line]

    def expand(self, text: str, site: Site) -> str:
        """Replace the variables of a node. Other dollar signs are left for a shell."""
        peers = [_substitute(self.description.peer, self._variables(peer)) for peer in site.sites.values()]
        return _substitute(text, self._variables(site) | {"peers": self.description.peer_separator.join(peers)})

    def _variables(self, site: Site) -> dict[str, str]:
        return {
            "name": site.host_name,
            "id": str(site.node),
            "address": site.advertise_host,
            "nodes": str(len(site.sites)),
            "here": str(self.folder),
        }

    def advice(self, log_tail: str) -> str:
        """Explain a node's error that names an unknown variable or a file beside the description, or return ""."""
        for variable in VARIABLE.finditer(" ".join([*self.description.command, *self.description.files.values()])):
            if variable[0] in log_tail:
                return f"{variable[0]} was not replaced. The variables are $name, $id, $address, $nodes, $peers, $here"
        for word in [] if self.image else self.description.command[1:]:
            if not os.path.isabs(word) and os.path.isfile(self.folder / word) and os.path.basename(word) in log_tail:
                return f"Each node runs in a folder of its own. For the file beside the TOML file, write $here/{word}"
        return ""

    # --- clients ---

    async def connect(self, site: Site) -> Client:
        await self._require_listener(site.advertise_host)
        return await self._take_client(site, site.advertise_host)

    async def ask(self, connection: Client, f: str, key: str | None, value: Any) -> Any:
        return typed_reply(self.model, f, await connection.ask(f, key, value))

    async def close(self, connection: Client) -> None:
        self._idle[connection.host].append(connection)

    def stop_clients(self) -> None:
        for client in self._clients:
            client.close()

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
            settings = ProgramSettings(
                [self.expand(word, site) for word in description.client],
                self.folder,
                os.environ | variables | {"PYTHONUNBUFFERED": "1"},
                site.directory.parents[1] / "client.log",
                first_answer_s=self.patience_s / 4,
                answer_s=LATE_ANSWER_TIMEOUTS * self.operation_timeout_s,
            )
            client = ClientProgram(settings, host)
        else:
            client = HttpClient(description.http, host, description.port)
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
                if await self._query(site, LEADER):
                    claims.add(site.node)
            except (NotDone, UnknownOutcome) as error:
                errors.append(error)
            except AdapterError as mistake:
                mistakes.append(mistake)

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
        return self._claimants[-1] if claims else None


def _substitute(text: str, variables: Mapping[str, str]) -> str:
    return VARIABLE.sub(lambda match: variables.get(match[1] or match[2], match[0]), text)
