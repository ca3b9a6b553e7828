// Tells a link that was just followed from an entry of the tab's history that has returned.
//
// Only the first may join a chat. Otherwise a reload, the Back button, or a phone that restores a discarded page would
// undo leaving it. The browser keeps an entry's state through all of these, and gives a new link none.

/** Whether the current entry has already led to its chat. */
export function isRevisit() {
  return history.state?.hasOpened === true;
}

export function markOpened() {
  if (!isRevisit()) history.replaceState({ hasOpened: true }, ""); // Safari limits the rate of these calls
}

/** Mark an entry that has no state yet. Its link stays new through a reload, for example at the login form. */
export function markFollowed() {
  if (!history.state) history.replaceState({ hasOpened: false }, "");
}

/** Call this once, at the start. A page that returns without a state was opened by an earlier release. */
export function markIfRestored() {
  const [{ type } = {}] = performance.getEntriesByType("navigation");
  const hasReturned = type === "reload" || type === "back_forward" || document.wasDiscarded;
  if (hasReturned && !history.state) markOpened();
}
