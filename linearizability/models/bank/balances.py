"""Parses the balances that a read of a bank returns. These forms mean the same:

    {"0": 7, "1": 3}
    {"0": {"balance": 7}, "1": {"balance": 3}}
    [7, 3]
    [[0, 7], [1, 3]]
    [{"id": 0, "balance": 7}, {"id": 1, "balance": 3}]

A balance may be text, as in "7.50", because that is how most libraries put SQL's decimals into JSON.
"""

import math
import re
import sys
from collections.abc import Hashable, Iterator, Mapping
from decimal import Decimal
from fractions import Fraction
from typing import Any, TypeAlias

from linearizability.values import as_integer, field_name, literal, shorten
from linearizability.values.maps import MAP_TYPES

Money: TypeAlias = int | Fraction | float
"""Only a ``float`` may have a rounding error."""

BALANCE = "balance"

ACCOUNT_FIELDS = ("id", "account", "account_id", "name")
"""In a row with several other fields, exactly one of these names the account."""

FLOAT_DECIMALS_SHOWN = 8

DECIMAL = re.compile(r"[-+]?[0-9]{1,100}(\.[0-9]{1,100})?([eE][-+]?[0-9]{1,2})?")


def parse_balances(reply: Any) -> dict[Any, Money | None]:
    """Return the balances by account, whose names keep their types. Raise ``ValueError`` for an unknown form."""
    balances: dict[Any, Money | None] = {}
    for account, written in _rows(reply):
        if not isinstance(account, Hashable) or account is None:
            raise ValueError(f"{shorten(literal(account))} is not the name of an account")

        balance = None if written is None else parse_money(written)
        if account in balances:  # a duplicated row must show in the total
            earlier = balances[account]
            balance = None if earlier is None or balance is None else earlier + balance
        balances[account] = balance
    return balances


def parse_money(value: Any) -> Money:
    """Return the number that a balance or an amount denotes. Raises ``ValueError``."""
    if type(value) is int or type(value) is Fraction:
        return value
    if type(value) is float and math.isfinite(value):
        return int(value) if value.is_integer() and math.ulp(value) < 1 else value
    if not isinstance(value, str | Decimal) or not DECIMAL.fullmatch(str(value)):
        raise ValueError(f"{shorten(literal(value))} is not an amount of money")

    number = Decimal(value)
    if number == int(number):
        return int(number)
    is_printed_float = len(number.normalize().as_tuple().digits) >= sys.float_info.dig
    return float(number) if is_printed_float else Fraction(number)


def format_money(amount: Money | None) -> str:
    if amount is None or isinstance(amount, int):
        return literal(amount)
    shown = round(amount, FLOAT_DECIMALS_SHOWN) if isinstance(amount, float) else float(amount)
    return literal(as_integer(shown or float(amount)))


def _rows(reply: Any) -> Iterator[tuple[Any, Any]]:
    if isinstance(reply, MAP_TYPES):
        for account, value in reply.items():
            yield account, _fields(value).get(BALANCE, value) if isinstance(value, MAP_TYPES) else value
    elif isinstance(reply, list | tuple):
        for position, row in enumerate(reply):
            yield _row(position, row)
    elif reply is not None:
        raise ValueError("it is neither an object nor a list")


def _row(position: int, row: Any) -> tuple[Any, Any]:
    if isinstance(row, list | tuple) and len(row) == 2:
        return row[0], row[1]
    if not isinstance(row, MAP_TYPES):
        return position, row

    fields = _fields(row)
    names = [name for name in fields if name != BALANCE]
    if len(names) > 1:
        names = [name for name in names if name in ACCOUNT_FIELDS]
    if BALANCE not in fields or len(names) != 1:
        raise ValueError(f'a row needs the field "{BALANCE}", and exactly one that names its account')
    return fields[names[0]], fields[BALANCE]


def _fields(row: Mapping[Any, Any]) -> dict[str, Any]:
    return {field_name(name): value for name, value in row.items()}
