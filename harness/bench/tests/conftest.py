from telegraft.harness.bench.checker.tests.conftest import _frozen_heap as _frozen_heap
