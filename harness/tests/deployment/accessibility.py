"""Checks of the view that a page shows: the rules of axe-core, and the size of its touch targets."""

import os

import pytest

from telegraft.dev.browser.user import SIZES

SCHEMES = ("dark", "light")

# As in WCAG 2.5.5, links within a text are exempt, and a checkbox is as large as its label.
FIND_SMALL_TARGETS = """() => {
  if (!matchMedia("(pointer: coarse)").matches) throw new Error("not a touch screen");
  const controls = "a:not(.text a), button, input, select, textarea, summary, [role=option]";
  return [...document.querySelectorAll(controls)].flatMap((control) => {
    const target = control.closest("label:has([type=checkbox], [type=radio])") ?? control;
    const { width, height } = target.getBoundingClientRect();
    const isField = control.matches("input:not([type=checkbox], [type=radio]), select, textarea");
    const zooms = isField && parseFloat(getComputedStyle(control).fontSize) < 16;
    const isSmall = width > 0 && (Math.min(width, height) < 43.99 || zooms);
    return isSmall ? [`${width} x ${height}: ${control.outerHTML.slice(0, 120)}`] : [];
  });
}"""
RUN_AXE = """async () => (await axe.run({ resultTypes: ["violations"] })).violations
  .flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`))"""


def small_touch_targets(page, view):
    """Return the controls that are smaller than 44 by 44 px on a touch screen of either size.

    A field also counts if its type is below 16 px, because an iPhone zooms in on it.
    """
    before = page.viewport_size
    session = page.context.new_cdp_session(page)
    session.send("Emulation.setTouchEmulationEnabled", {"enabled": True})
    targets = []
    for size in SIZES.values():
        page.set_viewport_size(size)
        targets += [(view, size["width"], target) for target in page.evaluate(FIND_SMALL_TARGETS)]
        if folder := os.environ.get("SCREENSHOTS"):
            page.screenshot(path=f"{folder}/{view}-{size['width']}-touch.png")

    session.send("Emulation.setTouchEmulationEnabled", {"enabled": False})
    session.detach()
    page.set_viewport_size(before)
    return targets


def axe_violations(page, view, sizes, schemes=SCHEMES):
    """Return what axe-core reports at these viewport sizes and in these color schemes. ``AXE=all`` overrides both."""
    if os.environ.get("AXE") == "all":
        sizes = SIZES.values()
        schemes = SCHEMES

    axe = pytest.importorskip("axe_playwright_python.sync_playwright", reason="pip install '.[deploy]'").Axe()
    if not page.evaluate("'axe' in window"):
        page.evaluate(axe.axe_script)

    before = page.viewport_size
    violations = []
    for size in sizes:
        page.set_viewport_size(size)
        for scheme in schemes:
            page.emulate_media(color_scheme=scheme)
            page.evaluate("new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))")
            violations += [(view, size["width"], scheme, violation) for violation in page.evaluate(RUN_AXE)]
    page.set_viewport_size(before)
    return violations
