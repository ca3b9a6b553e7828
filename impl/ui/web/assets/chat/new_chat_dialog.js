// The dialog that creates a chat.

import { newTransactionId } from "../cluster/cluster.js";
import { h } from "../widgets/dom.js";
import { field, formDialog } from "../widgets/forms.js";

export function showNewChat({ cluster, stream }) {
  const name = h("input", { required: true, pattern: ".*\\S.*", autocomplete: "off", dir: "auto" });
  const isPrivate = h("input", { type: "checkbox" });
  let transaction = newTransactionId(); // kept until the input changes, so that trying again creates no second chat
  for (const input of [name, isPrivate]) input.addEventListener("input", () => (transaction = newTransactionId()));

  async function submit() {
    const body = { name: name.value.trim(), is_private: isPrivate.checked }; // every release knows this field name
    const { chat_id: id } = await cluster.request("POST", "/v1/chats", { body, transaction });
    await stream.refresh();
    location.hash = id;
  }

  const note = h("p", { className: "note" }, "Anyone can find, join and read an open chat. A private chat is unlisted, and only for people who are invited.");
  return formDialog("New chat", { action: "Create", submit }, field("Name", name, 200), field("Private", isPrivate), note);
}
