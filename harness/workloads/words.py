"""The words in which messages refer to what the user has written, which is an adapter or a TOML file."""

from collections.abc import Mapping
from typing import NamedTuple


class Words(NamedTuple):
    name: str = "the adapter"
    data_folder: str = "`site.directory`"
    address_advice: str = "Make `connect` use the ports in `advertise`, at `advertise_host`"
    mistakes: str = "a wrong request or reply in `ask` of the adapter, a wrong model"
    model_advice: str = "The adapter's attribute `models` lists those it supports, out of {}, or its own `workload`"
    padding_advice: str = "see `max_value_bytes` of adapters"
    terms: Mapping[str, str] = {}  # for the methods of ``System`` that the user has not written

    def of(self, member: str) -> str:
        """Name a method or an attribute of ``System``, as in "`patience_s` of the adapter"."""
        return self.terms.get(member) or f"`{member}` of {self.name}"

    def longer(self, limit: str) -> str:
        return f"if it needs longer, raise {self.of(limit)}"


ADAPTER = Words()


def words_of(system: object) -> Words:
    """Return the words that a system supplies. They are no part of the interface of adapters."""
    return getattr(system, "_message_words", ADAPTER)
