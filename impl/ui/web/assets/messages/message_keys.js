// Keyboard navigation in the list of messages. The list is one tab stop, and the arrow keys select a message in it. Only
// the selected message has its links and buttons in the tab order. Code that scrolls is a tab stop of its own.

const STEPS = { ArrowUp: -1, ArrowDown: 1 };

export function setTabStops(element, areEnabled) {
  for (const control of element.querySelectorAll("a, button")) control.tabIndex = areEnabled ? 0 : -1;
}

/** Let the keyboard reach the code blocks that are too wide, so that Left and Right scroll them. */
export function setCodeTabStops(element) {
  const blocks = [...element.querySelectorAll(".text pre")];
  const tabIndexes = blocks.map((block) => (block.scrollWidth > block.clientWidth ? 0 : -1));
  blocks.forEach((block, at) => {
    if (block.tabIndex !== tabIndexes[at]) block.tabIndex = tabIndexes[at];
  });
}

export function addKeyboardNavigation(list) {
  const rowWith = (target) => list.rows.find(({ element }) => element.contains(target));

  function select(target, step) {
    const onScreen = list.rowsOnScreen();
    const selected = rowWith(target);
    const nearest = onScreen.at(step < 0 ? -1 : 0);
    const row = onScreen.includes(selected) ? list.rows[list.rows.indexOf(selected) + step] : nearest;
    row?.element.lastChild.focus({ preventScroll: true });
    row?.element.lastChild.scrollIntoView({ block: "nearest" });
  }

  function onKeyDown(event) {
    if (event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
    if (Object.hasOwn(STEPS, event.key)) select(event.target, STEPS[event.key]);
    else if (event.key === "Home") list.showMessage(1);
    else if (event.key === "End") list.showEnd();
    else if (event.key === "Escape") list.chat.composer.text.focus();
    else return;
    event.preventDefault();
  }

  function onFocusChange({ type, target, relatedTarget }) {
    const row = rowWith(target);
    if (row) setTabStops(row.element, type === "focusin" || row.element.contains(relatedTarget));
  }

  list.element.addEventListener("keydown", onKeyDown);
  list.element.addEventListener("focusin", onFocusChange);
  list.element.addEventListener("focusout", onFocusChange);
}
