// Signs of notifications and invitations, for views that hide the sidebar or cover it.

import { countBadge, formatCount } from "../chat/chat_header.js";
import { h, setText } from "../widgets/dom.js";

const dialogSigns = new WeakMap(); // by dialog

/** Show on the current view's link to the sidebar how many notifications and invitations wait there. */
export function drawBackLink(count) {
  const link = document.querySelector("#page a.back");
  const description = count ? `${formatCount(count)} new` : "";
  if (!link || link.title === description) return;
  link.title = description;
  link.querySelector(".unread")?.remove();
  if (count) link.append(countBadge(count));
}

/** Show the count above the open dialogs, once it has grown behind them. Only their own content is not dimmed. */
export function drawDialogSigns(count, { hasGrown }) {
  for (const dialog of document.querySelectorAll("dialog[open]")) {
    if (hasGrown && !dialogSigns.has(dialog)) {
      dialogSigns.set(dialog, h("p", { className: "news unread", role: "alert" }));
      dialog.append(dialogSigns.get(dialog));
    }
    if (dialogSigns.has(dialog)) setText(dialogSigns.get(dialog), count ? `${formatCount(count)} new in your chats` : "");
  }
}
