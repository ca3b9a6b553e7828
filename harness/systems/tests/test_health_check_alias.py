"""Adapters written for release 0.1 define and call ``is_whole``, the earlier name of ``is_healthy``."""

from telegraft.harness.systems import System


class Incomplete(System):
    commands = leader = connect = ask = None


class Current(Incomplete):
    def is_healthy(self, sites):
        return "current"


class Mixin:
    def is_whole(self, sites):
        return "released"


def test_an_adapter_may_define_either_name():
    class Released(Incomplete):
        is_whole = Mixin.is_whole

    class Mixed(Mixin, Current): ...

    assert Incomplete.__abstractmethods__ == {"is_healthy"}
    for adapter, expected in ((Current(), "current"), (Released(), "released"), (Mixed(), "released")):
        assert adapter.is_healthy({}) == adapter.is_whole({}) == expected


def test_a_subclass_may_extend_a_built_in_adapter_under_the_earlier_name():
    class Extended(Current):
        def is_whole(self, sites):
            return "extended " + super().is_whole(sites)

    assert Extended().is_healthy({}) == "extended current"
