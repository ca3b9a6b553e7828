// The menu of actions on a chat. It offers what the user's role allows; the server enforces permissions.

import { h, isolate, showModal, showToast } from "../widgets/dom.js";
import { downloadExport } from "../files/download.js";
import { confirmAction, field, formDialog } from "../widgets/forms.js";
import { canModerate, copyLink } from "./members_dialog.js";

const TEXTS = { name: { label: "Name", max: 200 }, topic: { label: "Topic", max: 1000 } };

export async function showChatMenu(chat) {
  const roles = chat.roles ?? (await chat.request("GET", "/roles"));
  const myId = chat.chats.me.user_id;
  const [isGroup, isModerator] = [!chat.other, canModerate(roles, myId)];
  const item = (label, action, className = "plain") => h("button", { className, onclick: () => (menu.close(), action(chat)) }, label);
  const menu = showModal(
    { className: "menu", "aria-label": `Actions for ${isolate(chat.name)}`, onclick: ({ target }) => target === menu && menu.close() }, // the backdrop
    isGroup && item("Copy link", copyLink),
    isModerator && item("Rename", () => describe(chat, "name", chat.name)),
    isModerator && item("Set topic", () => describe(chat, "topic", chat.topic)),
    isModerator && !chat.item.private && item("Make private", makePrivate),
    item("Export messages", exportChat),
    isGroup && item("Leave", () => leave(chat, roles.owner === myId), "plain danger"),
    roles.owner === myId && item("Delete chat", deleteChat, "plain danger"),
  );
}

/** Return a function that makes a request about the chat and then updates the list of chats. */
function change(chat, method, path, options) {
  return () => chat.request(method, path, options).then(() => chat.chats.stream.refresh());
}

function describe(chat, what, value = "") {
  const input = h("input", { value, required: what === "name", autocomplete: "off", dir: "auto" });
  const submit = () => chat.request("PUT", `/${what}`, { body: { [what]: input.value.trim() } });
  return formDialog(isolate(chat.name), { submit }, field(TEXTS[what].label, input, TEXTS[what].max));
}

function makePrivate(chat) {
  const note = "Its members stay, and others will need an invitation. This cannot be undone.";
  return confirmAction(`Make ${isolate(chat.name)} private?`, { note, action: "Make private", submit: change(chat, "PUT", "/private") });
}

function leave(chat, isOwner) {
  const note = [
    "You will no longer see its messages.",
    chat.item.private && !isOwner && "To return, you will need a new invitation.",
    "Any webhooks that you created for it end for good.",
    isOwner && "You remain its owner; to pass it on, change a role under Members first.",
  ].filter(Boolean).join(" ");
  return confirmAction(`Leave ${isolate(chat.name)}?`, { note, action: "Leave", submit: change(chat, "DELETE", "/members/me") });
}

function deleteChat(chat) {
  const note = "The chat and all its messages will be deleted for everyone. This cannot be undone.";
  return confirmAction(`Delete ${isolate(chat.name)}?`, { note, action: "Delete", submit: change(chat, "DELETE", "", { timeout_ms: 60_000 }) });
}

async function exportChat(chat) {
  showToast("Preparing the export …");
  await downloadExport(chat.chats.cluster, `/v1/chats/${chat.id}/export`, `telegraft-chat-${chat.id}.jsonl`);
  showToast("The export is in your downloads.");
}
