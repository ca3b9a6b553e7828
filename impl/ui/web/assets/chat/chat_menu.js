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

/** Return the steps of a task after which requests about the chat are rejected for one of ``reasons``. */
function departure(chat, submit, reasons) {
  const isDone = () => chat.request("GET", "/roles").then(() => false, (error) => reasons.includes(error.kind) || Promise.reject(error));
  return { submit, isDone, done: () => chat.chats.stream.refresh() };
}

function describe(chat, what, value = "") {
  const input = h("input", { value, required: what === "name", autocomplete: "off", dir: "auto" });
  let text;

  function submit(task) {
    text = input.value.trim();
    return chat.request("PUT", `/${what}`, { body: { [what]: text }, task });
  }

  const isDone = async () => ((await chat.request("GET", ""))[what] ?? "") === text;
  return formDialog(isolate(chat.name), { submit, isDone }, field(TEXTS[what].label, input, TEXTS[what].max));
}

function makePrivate(chat) {
  const note = "Its members stay, and others will need an invitation. This cannot be undone.";
  const submit = (task) => chat.request("PUT", "/private", { task });
  const isDone = async () => (await chat.request("GET", "")).private;
  return confirmAction(`Make ${isolate(chat.name)} private?`, { note, action: "Make private", submit, isDone, done: () => chat.chats.stream.refresh() });
}

function leave(chat, isOwner) {
  const note = [
    "You will no longer see its messages.",
    chat.item.private && !isOwner && "To return, you will need a new invitation.",
    "Any webhooks that you created for it end for good.",
    isOwner && "You remain its owner; to pass it on, change a role under Members first.",
  ].filter(Boolean).join(" ");
  const submit = (task) => chat.request("DELETE", "/members/me", { task });
  return confirmAction(`Leave ${isolate(chat.name)}?`, { note, action: "Leave", ...departure(chat, submit, ["not-a-member", "unknown-chat"]) });
}

function deleteChat(chat) {
  const note = "The chat and all its messages will be deleted for everyone. This cannot be undone.";
  const submit = (task) => chat.request("DELETE", "", { task, timeout_ms: 60_000 });
  return confirmAction(`Delete ${isolate(chat.name)}?`, { note, action: "Delete", ...departure(chat, submit, ["unknown-chat"]) });
}

async function exportChat(chat) {
  showToast("Preparing the export …");
  await downloadExport(chat.chats.cluster, `/v1/chats/${chat.id}/export`, `telegraft-chat-${chat.id}.jsonl`);
  showToast("The export is in your downloads.");
}
