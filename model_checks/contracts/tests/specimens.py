"""Sample contracts for the tests, most with a flaw that must prevent a valid verdict."""

import os
import sys

from crosshair.tracers import is_tracing

from telegraft.model_checks.contracts.contract import bug, contract


def double(number: int) -> int:
    return number + number


HERE = sys.modules[__name__]
NOT_DOUBLED = bug("not-doubled", HERE, "double", lambda original: lambda number: number)


@contract("nowhere", NOT_DOUBLED)
def sound(number: int) -> bool:
    """Nothing is wrong with this one.

    pre: 0 <= number
    post: _
    """
    return double(number) >= number and (number == 0 or double(number) > number)


@contract("nowhere", NOT_DOUBLED)
def wrong(number: int) -> bool:
    """Wrong from 8 on.

    pre: 0 <= number
    post: _
    """
    return double(number) < 16


@contract("nowhere", NOT_DOUBLED)
def raises(number: int) -> bool:
    """A contract that raises does not hold.

    pre: 0 <= number
    post: _
    """
    return 1 // (number - 3) <= number


@contract("nowhere")
def false_by_design(number: int) -> bool:
    """False for a symbol, true for every number.

    post: _
    """
    return number == 0 or not is_tracing()  # type: ignore[no-untyped-call]


@contract("nowhere", NOT_DOUBLED)
def blind(number: int) -> bool:
    """It holds whatever ``double`` does.

    post: _
    """
    return double(number) == double(number)


@contract("nowhere")
def without_bugs(number: int) -> bool:
    """Nothing shows that it could fail.

    post: _
    """
    return double(number) == number * 2


@contract("nowhere", NOT_DOUBLED)
def without_contract(number: int) -> bool:
    """There is no line that says what is to hold."""
    return double(number) == number * 2


@contract("nowhere", NOT_DOUBLED)
def unreadable(number: int) -> bool:
    """Its bounds make no sense.

    pre: 0 <=
    post: _
    """
    return double(number) == number * 2


@contract("nowhere", NOT_DOUBLED)
def of_text(text: str) -> bool:
    """Text is beyond what contracts are for.

    post: _
    """
    return text == text + ""


@contract("nowhere", NOT_DOUBLED)
def excludes_everything(number: int) -> bool:
    """No number lies within its bounds.

    pre: number < 0 and 0 < number
    post: _
    """
    return double(number) == 0


@contract("nowhere", NOT_DOUBLED)
def endless(number: int) -> bool:
    """No path comes to an end within any budget.

    pre: number > 1000000
    post: _
    """
    while number > 0:
        number -= 1
    return double(number) == 0


@contract("nowhere", NOT_DOUBLED)
def ends_its_process(number: int) -> bool:
    """What the operating system does to a process that used up its processor time.

    post: _
    """
    os.kill(os.getpid(), 9)
    return double(number) == number * 2


@contract("nowhere", bug("of-another-time", HERE, "twice", lambda original: original))
def outdated(number: int) -> bool:
    """Its bug fits the code no more.

    post: _
    """
    return double(number) == number * 2


@contract("nowhere", NOT_DOUBLED, bug("harmless", HERE, "double", lambda original: lambda number: 2 * number))
def half_seen(number: int) -> bool:
    """It is false with and without the bug, at the same number.

    post: _
    """
    return double(number) == number * 2 and number < 1000
