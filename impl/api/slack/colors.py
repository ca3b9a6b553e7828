"""Turns a message's color into a symbol. For many senders, only the color tells a failure from a recovery."""

import colorsys
import re
from typing import Final

RED: Final = "\N{LARGE RED SQUARE}"  # its shape differs too, for readers who cannot tell red from green
ORANGE: Final = "\N{LARGE ORANGE CIRCLE}"
YELLOW: Final = "\N{LARGE YELLOW CIRCLE}"
GREEN: Final = "\N{LARGE GREEN CIRCLE}"
BLUE: Final = "\N{LARGE BLUE CIRCLE}"
PURPLE: Final = "\N{LARGE PURPLE CIRCLE}"
GRAY: Final = "\N{MEDIUM WHITE CIRCLE}"
SYMBOLS: Final = RED + ORANGE + YELLOW + GREEN + BLUE + PURPLE + GRAY

MIN_SATURATION: Final = 0.08
"""A paler color counts as gray."""

_NAMES: Final = {
    **dict.fromkeys(("red", "danger", "failure", "error", "attention"), RED),
    **dict.fromkeys(("yellow", "warning"), YELLOW),
    **dict.fromkeys(("green", "good", "success"), GREEN),
    **dict.fromkeys(("blue", "info", "accent"), BLUE),
    **dict.fromkeys(("gray", "grey"), GRAY),
    "orange": ORANGE,
    "purple": PURPLE,
}
_HUES: Final = ((18, RED), (36, ORANGE), (68, YELLOW), (175, GREEN), (255, BLUE), (325, PURPLE), (360, RED))
"""The angle at which each color ends."""

_HEX: Final = re.compile(r"#?([0-9a-f]{3}|[0-9a-f]{6})")


def symbol_of_name(name: object) -> str:
    """Return the symbol for the name of a color or a severity; empty for anything else."""
    return _NAMES.get(name.strip().lower(), "") if isinstance(name, str) else ""


def symbol_of(color: object) -> str:
    """Return the symbol for a name, or for RGB in hex digits or as an integer; empty for anything else."""
    if type(color) is int:
        color = f"{color:06x}"
    if not isinstance(color, str) or not (match := _HEX.fullmatch(color.strip().lower())):
        return symbol_of_name(color)

    digits = match[1] if len(match[1]) == 6 else "".join(digit * 2 for digit in match[1])
    hue, saturation, _ = colorsys.rgb_to_hsv(*bytes.fromhex(digits))
    if saturation < MIN_SATURATION:
        return GRAY
    return next(symbol for end, symbol in _HUES if hue * 360 <= end)
