// The menu in which a member chooses which messages of a chat notify them.

import { h, isolate, showModal } from "../widgets/dom.js";
import { runTask } from "../widgets/tasks.js";

export const LEVELS = {
  all: { label: "Every message", sign: "ringing" },
  addressed: { label: "Addressed to me", sign: "bell" },
  none: { label: "Nothing", sign: "muted" },
};

export function showLevelMenu(chat) {
  const notes = { addressed: chat.other ? "In a direct chat, every message" : "Mentions, @all and replies", none: "Mutes this chat" };
  const item = ([level, { label }]) => {
    const isCurrent = level === chat.item.notify;
    const onclick = () => {
      menu.close();
      return setLevel(chat, level);
    };
    const names = { "aria-description": notes[level], "aria-pressed": String(isCurrent) };
    return h("button", { className: "plain", value: level, autofocus: isCurrent, onclick, ...names }, label, notes[level] && h("small", { "aria-hidden": "true" }, notes[level]));
  };
  const menu = showModal(
    { className: "menu levels", "aria-label": "Notifications", onclick: ({ target }) => target === menu && menu.close() }, // the backdrop
    h("h2", null, "Notifications"),
    Object.entries(LEVELS).map(item),
  );
}

function setLevel(chat, level) {
  const { stream, refresher } = chat.chats;
  const submit = (task) => chat.request("PUT", "/notifications", { body: { notify: level }, task });
  const isDone = async () => (await chat.request("GET", "")).notify === level;

  function done() {
    refresher.tellOtherTabs(chat);
    return stream.refreshChats([chat.id]);
  }

  return runTask(`Notifications of ${isolate(chat.name)}: ${LEVELS[level].label}`, { submit, isDone, done });
}
