// Asks before a logout that would discard what the user has written, or keep it from being sent.

import { plural } from "../widgets/dom.js";
import { countChatsWithDrafts } from "../composing/drafts.js";
import { confirmAction } from "../widgets/forms.js";
import { hasUnsavedFiles } from "../files/file_store.js";

/** Return whether to log out of the session of a ``ChatList``. With nothing at stake, there is no question. */
export async function confirmLogout(list) {
  const drafts = countChatsWithDrafts(list);
  const unsent = list.outbox.countInAllTabs();
  if (!drafts && !unsent) return true;

  const mayLoseUnsent = list.outbox.unstored.size > 0 || hasUnsavedFiles();
  const fate = mayLoseUnsent ? "may be lost" : "will wait until you log in again in this browser";
  const consequences = [
    drafts && `What you have written or attached in ${plural(drafts, "chat")} will be discarded.`,
    unsent && `${plural(unsent, "unsent message")} ${fate}.`,
  ];
  return confirmAction("Log out?", { note: consequences.filter(Boolean).join(" "), action: drafts ? "Discard and log out" : "Log out anyway" });
}
