"""Checks what a workload's methods return, before it reaches the clients and the history."""

from collections.abc import Callable
from typing import Any

from telegraft.harness.workloads.adapter_error import call_method, require_json, wrong_result
from telegraft.harness.workloads.workload import Client, Request, Workload


class CheckedWorkload:
    """Has the methods of ``Workload`` that clients call. Each raises ``AdapterError`` for a mistake in the original."""

    def __init__(self, workload: Workload) -> None:
        self._workload = workload
        self.settle_s = workload.settle_s
        self.read_removes = workload.read_removes

    def generate(self, client: Client) -> Request:
        return _request(self._workload.generate, client)

    def observe(self, client: Client, request: Request, reply: Any) -> Request | None:
        return _optional_request(self._workload.observe, client, request, reply)

    def watch(self, client: Client) -> Request | None:
        return _optional_request(self._workload.watch, client)

    def read_request(self, key: Any) -> Request | None:
        return _optional_request(self._workload.read_request, key)

    def update_request(self, client: Client, key: str) -> Request:
        return _request(self._workload.update_request, client, key)

    def keys_of(self, request: Request) -> list[Any]:
        keys = call_method(self._workload.keys_of, request)
        try:
            return list(dict.fromkeys(keys))
        except TypeError:
            raise wrong_result(self._workload.keys_of, keys, "a list of hashable keys") from None


def _request(method: Callable[..., object], *arguments: object) -> Request:
    return _checked(method, call_method(method, *arguments))


def _optional_request(method: Callable[..., object], *arguments: object) -> Request | None:
    result = call_method(method, *arguments)
    return _checked(method, result) if result else None


def _checked(method: object, result: object) -> Request:
    if not isinstance(result, Request) or not isinstance(result.f, str):
        raise wrong_result(method, result, "a Request, whose `f` is a string")
    require_json(method, result)
    return result
