"""Runs a sole voter whose limits shorten hours to seconds, and whose SQLite calls can fail."""

from contextlib import asynccontextmanager
from dataclasses import replace
from random import Random

import trio

from telegraft.harness.simulation.chat.databases import ERRORS, Databases
from telegraft.harness.simulation.chat.state_machine_process import SimulatedProcess
from telegraft.impl.chat.search_index import SearchQuery
from telegraft.impl.chat.tests.erased_words import marker, markers_in_index
from telegraft.impl.http.header_formats import ID_MAX
from telegraft.impl.node.tests.chatting import open_chat
from telegraft.impl.node.tests.scripted_cluster import ScriptedCluster, ScriptedMachine
from telegraft.impl.runtime.limits import Limits

LIMITS = Limits(
    segment_bytes=4096,
    commit_period_s=0.05,
    checkpoint_bytes=100_000,
    search_index_period_s=0.1,
    search_index_batch=8,
    search_max_backlog=4,
    max_query_instructions=200,
    comparison_period_s=3600.0,
    startup_check_bytes=0,
)
TICKS = {"tick_ms": 250, "heartbeat_ticks": 1, "election_ticks": 2}

INDEXED_S = 0.3
"""The time in which an applied message is committed and then indexed."""


class SoleVoter(ScriptedMachine):
    disk_delay_s = 0.001

    def __init__(self, cluster, node_id):
        super().__init__(cluster, node_id)
        self.sqlite = Databases(cluster.call_sites, Random(1))

    def open_server(self, environment):
        def start_process(database):
            self.process.companion = SimulatedProcess(database, environment)
            return self.process.companion

        environment = replace(environment, connect_database=self.sqlite.connect, process=start_process)
        return super().open_server(environment)

    def failing(self, calls, error, limit=1):
        """Return a context in which up to ``limit`` of these calls fail."""
        self.sqlite.excluded = {other for errors in ERRORS.values() for other in errors} - {error}
        return self.cluster.call_sites.arming(self.host, calls, self.sqlite.random, limit=limit, repeats=1000)

    async def post(self):
        """Send a message, and return a word that only its text has."""
        word = marker(str(self.chat.messages))
        await self.chat.post(f"tea {word}")
        return word

    async def search(self):
        query = SearchQuery(self.chat.user, frozenset(["tea"]), ID_MAX, 1000)
        return await self.call(self.node.search, query, timeout_s=2.0)

    async def assert_indexed(self, word, within_s=INDEXED_S):
        await trio.sleep(within_s)
        assert word in markers_in_index(self.database)

    async def assert_idle(self, duration_s):
        opened = self.sqlite.opened.copy()
        await trio.sleep(duration_s)
        assert self.sqlite.opened == opened

    async def stop(self):
        await self.cluster.stop(self.node_id)
        assert self.sqlite.connections == []


class _Cluster(ScriptedCluster):
    machine_class = SoleVoter


@asynccontextmanager
async def sole_voter(folder, options=None, **limits):
    """Yield a running machine and its chat."""
    async with _Cluster(folder, 1, limits=replace(LIMITS, **limits), **TICKS, **options or {}).running() as cluster:
        machine = cluster.machines[1]
        machine.chat = await open_chat(cluster)
        yield machine, machine.chat
        await machine.stop()
