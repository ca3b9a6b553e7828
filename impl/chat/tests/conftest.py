from contextlib import closing

import pytest

lazy from telegraft.impl.chat.tests.replica import Replica

pytest.register_assert_rewrite("telegraft.impl.chat.tests.replica", "telegraft.impl.chat.tests.operations")


@pytest.fixture
def replica(request):
    """An up-to-date replica. It runs in this process, unless the parameter of the fixture is "separate"."""
    with closing(Replica(is_separate=getattr(request, "param", "") == "separate")) as replica:
        replica.start()
        replica.catch_up()
        yield replica
