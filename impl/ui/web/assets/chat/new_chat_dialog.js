// The dialog that creates a chat.

import { newTransactionId } from "../cluster/cluster.js";
import { h } from "../widgets/dom.js";
import { field, formDialog } from "../widgets/forms.js";

const INVITATION_TIMEOUT_MS = 60_000; // long enough to wait for the rate limit
const PARTLY_INVITED = "The chat is created. Its list of members shows who is invited so far.";

export function showNewChat(chats) {
  const { cluster, stream, names, me } = chats;
  const name = h("input", { required: true, pattern: ".*\\S.*", autocomplete: "off", dir: "auto" });
  const isPrivate = h("input", { type: "checkbox" });
  const invitesEveryone = h("input", { type: "checkbox" });
  const progress = h("p", { className: "note", hidden: true });
  const knownIds = new Set(chats.chats.keys());
  const sent = new Set(); // the paths of invitations, so that trying again notifies nobody twice
  let transaction = newTransactionId(); // kept until the input changes, so that trying again creates no second chat
  let body, guests, id; // of the latest task
  for (const input of [name, isPrivate]) input.addEventListener("input", () => (transaction = newTransactionId()));

  async function everyoneElse() {
    const { users, isComplete } = await names.listUsers();
    if (!isComplete) throw new Error("There are too many people to invite at once. Create the chat, and invite them under Members.");
    return users.filter((user) => user.user_id !== me.user_id);
  }

  async function invite(task) {
    for (const [at, user] of guests.entries()) {
      const path = `/v1/chats/${id}/invitations/${user.user_id}`;
      progress.hidden = false;
      progress.textContent = `The chat is created. Invited: ${at} of ${guests.length}.`;
      if (!sent.has(path)) await cluster.request("PUT", path, { timeout_ms: INVITATION_TIMEOUT_MS, task });
      sent.add(path);
    }
  }

  async function submit(task) {
    guests = invitesEveryone.checked ? await everyoneElse() : [];
    body = { name: name.value.trim(), private: isPrivate.checked };
    ({ chat_id: id } = await cluster.request("POST", "/v1/chats", { body, transaction, task }));
    task.progress = PARTLY_INVITED;
    await invite(task);
  }

  async function isDone(task) {
    id = (await chats.find((chat) => !knownIds.has(chat.id) && chat.name === body.name))?.id;
    if (id && guests.length) task.progress = PARTLY_INVITED;
    return Boolean(id) && !guests.length;
  }

  async function done({ signal }) {
    await stream.refresh();
    if (!signal.aborted) location.hash = id;
  }

  const note = h("p", { className: "note" }, "Anyone can find, join and read an open chat. A private chat is unlisted, and only for people who are invited.");
  const fields = [field("Name", name, 200), field("Private", isPrivate), note, field("Invite everyone", invitesEveryone), progress];
  return formDialog("New chat", { action: "Create", submit, isDone, done }, ...fields);
}
