// Asks before a logout that would discard what the user has written, or keep it from being sent.

import { plural } from "../widgets/dom.js";
import { countChatsWithDrafts } from "../composing/drafts.js";
import { confirmAction } from "../widgets/forms.js";
import { hasUnsavedFiles } from "../files/file_store.js";
import { isChange } from "../messages/message_kinds.js";

/** Return, for example, "2 unsent messages and 1 unsent change". */
function countsOf(unsent) {
  const changes = unsent.filter(({ message }) => isChange(message)).length;
  const messages = unsent.length - changes;
  return [messages && plural(messages, "unsent message"), changes && plural(changes, "unsent change")].filter(Boolean).join(" and ");
}

/** Return whether to log out of the session of a ``ChatList``. With nothing at stake, there is no question. */
export async function confirmLogout(list) {
  const drafts = countChatsWithDrafts(list);
  const unsent = countsOf(list.outbox.inAllTabs());
  if (!drafts && !unsent) return true;

  const mayLoseUnsent = list.outbox.unstored.size > 0 || hasUnsavedFiles();
  const fate = mayLoseUnsent ? "may be lost" : "will wait until you log in again in this browser";
  const consequences = [
    drafts && `What you have written or attached in ${plural(drafts, "chat")} will be discarded.`,
    unsent && `${unsent} ${fate}.`,
  ];
  return confirmAction("Log out?", { note: consequences.filter(Boolean).join(" "), action: drafts ? "Discard and log out" : "Log out anyway" });
}
