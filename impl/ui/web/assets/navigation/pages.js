// What is shown beside the list of chats when no chat is open.

import { chatDirectory, peopleDirectory } from "./directories.js";
import { h } from "../widgets/dom.js";
import { backLink } from "../widgets/icons.js";
import { actionButton } from "../widgets/forms.js";
import { mentionList } from "./found_messages.js";
import { joinLinkButton } from "../settings/settings_administration.js";

/** The pages by URL fragment. ``list`` returns a ``PagedList``. */
export const PAGES = {
  mentions: { title: "Mentions", list: mentionList, intro: (chats) => chats.notifications.setting },
  browse: { title: "Browse chats", list: chatDirectory },
  people: {
    title: "People",
    intro: joinLinkButton,
    list: (chats) => peopleDirectory(chats, (id, name) => actionButton("Message", () => chats.openDirect(id), { "aria-label": `Message ${name}` })),
  },
};

const REFUSALS = {
  "not-invited": { title: "This chat is private", text: (me) => `Ask one of its members to invite you as ${me.username}. The invitation will appear here.` },
  banned: { title: "You are banned from this chat", text: () => "You can join again if its owner or a moderator lifts the ban." },
  "unknown-chat": { title: "This chat does not exist", text: () => "It may have been deleted, or the link may be incomplete." },
};

export function pageOf(title, ...children) {
  const header = h("header", null, backLink("All chats"), h("h2", { "aria-level": 1 }, title));
  return h("section", { className: "pane", "aria-label": title }, header, h("div", { className: "page" }, ...children));
}

function notice(title, text, ...controls) {
  return h("div", { className: "notice" }, h("h2", null, title), h("p", null, text), h("div", { className: "actions" }, ...controls));
}

const browseLink = () => h("a", { href: "#browse" }, "See the open chats");

export function startPage(chats) {
  const create = actionButton("Create a chat", () => chats.create(), { className: null });
  return h("section", { className: "pane" }, notice("No chat is open", "Select one from your list, join one, or start your own.", browseLink(), create));
}

/** Return the page that asks before it joins a chat. */
export function formerChatPage(chats, id) {
  const join = actionButton("Join", () => chats.followLink(id), { className: null });
  return pageOf("Chat", notice("You are not in this chat", "You have left it or not joined it yet, or it was deleted.", browseLink(), join), chats.invitations.watch(id));
}

/** Explain why the link to a chat did not open it. An invitation that arrives meanwhile is shown below. */
export function outsiderPage(chats, id, error) {
  const refusal = REFUSALS[error.kind];
  const retry = actionButton("Try again", () => chats.join(id));
  const explanation = refusal ? notice(refusal.title, refusal.text(chats.me), browseLink()) : notice("The chat could not be opened", error.message, retry);
  return pageOf("Chat", explanation, chats.invitations.watch(id));
}
