"""Takes adapters back to an earlier state."""

from collections import OrderedDict, UserDict
from dataclasses import dataclass, field
from datetime import timedelta
from functools import cache, cached_property
from queue import Queue
from threading import Lock
from typing import ClassVar

import pytest

from telegraft.harness.crash_images.recovery.adapter_memory import AdapterMemory
from telegraft.harness.systems.registry import load
from telegraft.harness.systems.tests.table_system import Table

GLOBAL_IDS = {}


@dataclass(slots=True)
class Session:
    token: int = 0
    seen: set = field(default_factory=set)


@cache
def look_up(key):
    return object()


def memoized(method):
    results = {}
    return lambda self, key: results.setdefault(key, method(self, key))


class Remembering(Table):
    shared: ClassVar[list] = []

    def __init__(self):
        super().__init__()
        self.lock = Lock()
        self.ids = self.alias = OrderedDict(old=[1])
        self.sessions = (Session(),)
        self.recent = UserDict()
        self.pool = Queue()

    @memoized
    def find(self, key):
        return object()

    @cached_property
    def lazy(self):
        return object()


def test_all_that_was_learned_is_forgotten_and_can_be_given_back():
    system = Remembering()
    lock = system.lock
    before = AdapterMemory(system)
    assert not before.has_changed()

    system.ids["new"] = system.recent["new"] = GLOBAL_IDS["new"] = 2
    system.ids["old"].append(3)
    system.shared.append(4)
    system.sessions[0].token = 5
    system.sessions[0].seen.add(6)
    cached = (system.lazy, look_up("key"), system.find("key"))
    after = AdapterMemory(system)
    assert before.has_changed()

    before.restore()
    assert (system.ids, system.recent, GLOBAL_IDS, system.shared) == ({"old": [1]}, {}, {}, [])
    assert system.sessions == (Session(),)
    assert (system.alias, system.lock) == (system.ids, lock)
    assert system.find("key") not in cached
    assert system.lazy not in cached
    assert look_up("key") not in cached

    after.restore()
    assert (system.ids, system.sessions) == ({"old": [1, 3], "new": 2}, (Session(5, {6}),))
    before.restore()


@pytest.mark.parametrize("frozen", [lambda one: frozendict(a=frozendict(b=one)), lambda one: frozendict({one: 1})])
def test_object_inside_a_frozendict_is_restored(frozen):
    system = Remembering()
    other = Remembering()
    system.fixed = frozen(other)
    memory = AdapterMemory(system)
    other.ids["new"] = 2
    assert memory.has_changed()
    memory.restore()
    assert other.ids == {"old": [1]}


def test_object_inside_a_frozenset_is_restored():
    system = Remembering()
    other = Remembering()
    system.fixed = frozenset([other])
    memory = AdapterMemory(system)
    other.ids["new"] = 2
    memory.restore()
    assert other.ids == {"old": [1]}


def test_object_of_a_library_is_left_alone():
    system = Remembering()
    system.pool.put("closed socket")
    memory = AdapterMemory(system)
    system.pool.get()
    memory.restore()
    assert system.pool.empty()


@dataclass(frozen=True)
class Address:
    host: str

    @cached_property
    def url(self):
        return f"//{self.host}"


class Delay(timedelta):
    """Its inherited members are read-only, and give a new object each time."""


def test_objects_that_refuse_assignments_do_not_stop_the_restore():
    system = Remembering()
    system.address = Address("node")
    system.delay = Delay(seconds=1000)
    memory = AdapterMemory(system)
    assert not memory.has_changed()
    system.ids["new"] = system.address.url
    memory.restore()
    assert (vars(system.address), system.ids) == ({"host": "node"}, {"old": [1]})


def test_mapping_of_a_library_is_restored_with_its_linked_entries():
    library = {"__name__": "library"}
    exec("class Link: pass\nclass Cache(base): pass", library | {"base": UserDict}, library)
    system = Remembering()
    system.cache = library["Cache"]()
    system.cache.oldest = library["Link"]()
    memory = AdapterMemory(system)
    system.cache["key"] = system.cache.oldest.key = "key"
    memory.restore()
    assert (system.cache, vars(system.cache.oldest)) == ({}, {})


LAZY_ADAPTER = """
from typing import TYPE_CHECKING
from telegraft.harness.systems.tests import table_system
lazy import absent_library
lazy from lazily_imported_ids import IDS
if TYPE_CHECKING:
    from absent_library import Key

class Lazy(table_system.Table):
    by_node: Key = frozendict(first=[])

    def remember(self, key: Key) -> Key:
        IDS.append(key)
        self.by_node["first"].append(key)
        return [*IDS, *self.by_node["first"]]
"""


def test_state_behind_a_lazy_import_or_a_frozendict_is_taken_back(tmp_path):
    (tmp_path / "lazily_imported_ids.py").write_text("IDS = []")
    (tmp_path / "lazy_store.py").write_text(LAZY_ADAPTER)
    system = load(str(tmp_path / "lazy_store.py"))()
    memory = AdapterMemory(system)
    system.remember(1)
    memory.restore()
    assert system.remember(2) == [2, 2]
