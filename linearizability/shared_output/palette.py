"""Assigns CSS colors to fault families, operation kinds and nodes.

The colors refer to variables in ``base.css``, so that SVG and canvas drawings agree in light and dark mode. Nothing is
conveyed by color alone: labels, shapes or patterns show the same information.
"""

from collections.abc import Iterable

FIRST_HUE = 25
"""Red, in degrees of the OKLCH color wheel."""

KIND_ORDER = (4, 5, 2, 7, 0, 6, 3, 1)
"""The order in which the ``--kind-N`` colors are assigned, so that the first few are far apart."""

NODE_COLORS = 8


def family_colors(families: Iterable[str]) -> dict[str, str]:
    """Return a distinct color per fault family: evenly spaced hues in name order, alternately dark and light."""
    names = sorted(set(families))
    hues = len(names) + len(names) % 2  # an even number, so that the last differs in lightness from the first
    return {
        name: f"oklch(var(--fault-lightness-{n % 2}) 0.13 {FIRST_HUE + 360 * n / hues:.0f})"
        for n, name in enumerate(names)
    }


def node_colors(nodes: Iterable[str]) -> dict[str, str]:
    """Return the color of each node, in order of their names."""
    names = sorted(set(nodes), key=lambda name: (len(name), name))
    return {name: f"var(--node-{n % NODE_COLORS})" for n, name in enumerate(names)}


def kind_colors(count: int) -> list[str]:
    """Return a color for each of ``count`` operation kinds."""
    return [f"var(--kind-{KIND_ORDER[n % len(KIND_ORDER)]})" for n in range(count)]
