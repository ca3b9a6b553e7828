"""The ways in which a program saves and loads a result, or copies it."""

import copy
import pickle

import msgspec


def copies_of(result):
    kind = type(result)
    yield "json", msgspec.json.decode(msgspec.json.encode(result), type=kind)
    yield "msgpack", msgspec.msgpack.decode(msgspec.msgpack.encode(result), type=kind)
    yield "to_builtins", msgspec.convert(msgspec.to_builtins(result), kind)
    yield "convert", msgspec.convert(result, kind, from_attributes=True)
    yield "copy", copy.copy(result)
    yield "deepcopy", copy.deepcopy(result)
    yield "pickle", pickle.loads(pickle.dumps(result))
    if isinstance(result, msgspec.Struct):
        yield "replace", msgspec.structs.replace(result)
        yield "asdict", kind(**msgspec.structs.asdict(result))
        yield "astuple", kind(*msgspec.structs.astuple(result))


def assert_survives(result):
    """Structs are equal only if their classes are, so an equal copy also has the same properties."""
    for way, copied in copies_of(result):
        assert type(copied) is type(result), way
        assert copied == result, way
