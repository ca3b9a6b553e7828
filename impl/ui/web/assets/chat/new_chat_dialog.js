// The dialog that creates a chat.

import { newTransactionId } from "../cluster/cluster.js";
import { h } from "../widgets/dom.js";
import { field, formDialog } from "../widgets/forms.js";

const INVITATION_TIMEOUT_MS = 60_000; // long enough to wait for the rate limit

export function showNewChat({ cluster, stream, names, me }) {
  const name = h("input", { required: true, pattern: ".*\\S.*", autocomplete: "off", dir: "auto" });
  const isPrivate = h("input", { type: "checkbox" });
  const invitesEveryone = h("input", { type: "checkbox" });
  const progress = h("p", { className: "note", hidden: true });
  const closed = new AbortController();
  const sent = new Set(); // the paths of invitations, so that trying again notifies nobody twice
  let transaction = newTransactionId(); // kept until the input changes, so that trying again creates no second chat
  for (const input of [name, isPrivate]) input.addEventListener("input", () => (transaction = newTransactionId()));

  async function everyoneElse() {
    const { users, isComplete } = await names.listUsers();
    if (!isComplete) throw new Error("There are too many people to invite at once. Create the chat, and invite them under Members.");
    return users.filter((user) => user.user_id !== me.user_id);
  }

  async function invite(chatId, users) {
    for (const [at, user] of users.entries()) {
      const path = `/v1/chats/${chatId}/invitations/${user.user_id}`;
      progress.hidden = false;
      progress.textContent = `The chat is created. Invited: ${at} of ${users.length}.`;
      if (!sent.has(path)) await cluster.request("PUT", path, { timeout_ms: INVITATION_TIMEOUT_MS, signal: closed.signal });
      sent.add(path);
    }
  }

  async function submit() {
    const guests = invitesEveryone.checked ? await everyoneElse() : [];
    if (closed.signal.aborted) return;
    const body = { name: name.value.trim(), private: isPrivate.checked };
    const { chat_id: id } = await cluster.request("POST", "/v1/chats", { body, transaction });
    await invite(id, guests);
    await stream.refresh();
    location.hash = id;
  }

  const note = h("p", { className: "note" }, "Anyone can find, join and read an open chat. A private chat is unlisted, and only for people who are invited.");
  const fields = [field("Name", name, 200), field("Private", isPrivate), note, field("Invite everyone", invitesEveryone), progress];
  return formDialog("New chat", { action: "Create", submit }, ...fields).finally(() => closed.abort());
}
