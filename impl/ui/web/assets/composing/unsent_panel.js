// Shows the unsent texts that no chat can show: the list of chats has not loaded, or the user is no longer in theirs.
// It also shows a stuck message, because that holds up all chats.

import { copyable } from "../accounts/credentials.js";
import { discardDraft, draftTextsOf } from "./drafts.js";
import { h, isolate, reuseIfEqual, setChildren } from "../widgets/dom.js";
import { uploadsOf } from "./outbox_store.js";
import { describePending, describeTrouble, typedTextOf } from "../messages/pending.js";

const LEFT_DRAFT = "This is your draft for a chat that you are no longer in.";

export class UnsentPanel {
  constructor(chats) {
    this.chats = chats;
    this.rows = new WeakMap(); // by outbox message
    this.draftRows = new Map(); // by chat id
    this.typed = new WeakMap(); // by upload, the text that was attached as a file
    this.list = h("ul");
    this.element = h("section", { className: "unsent", "aria-label": "Unsent messages", hidden: true }, h("h2", null, "Not sent yet"), this.list);
  }

  draw() {
    const { chats, outbox, isLoaded, me } = this.chats;
    const messages = outbox.waiting.filter((one) => !chats.has(one.chatId) || outbox.isStuck(one));
    const drafts = isLoaded ? draftTextsOf(me.user_id).filter(({ chatId }) => !chats.has(chatId)) : [];
    const rows = [
      ...messages.map((one) => reuseIfEqual(this.rows, one, this.messageRowOf(one))),
      ...drafts.map((draft) => reuseIfEqual(this.draftRows, draft.chatId, this.draftRowOf(draft))),
    ];
    setChildren(this.list, rows);
    this.element.hidden = !rows.length;
  }

  messageRowOf(one) {
    const texts = [typedTextOf(one), ...uploadsOf(one).map((upload) => this.textIn(upload))].filter(Boolean);
    const files = uploadsOf(one).map(({ state }) => h("p", { className: "note" }, `📎 ${isolate(state.name)}`));
    const trouble = describeTrouble(this.chats.outbox, one);
    const status = trouble ? problemOf(trouble, () => this.chats.outbox.discard(one)) : h("p", { className: "note" }, describePending(one));
    return h("li", null, texts.map((text) => copyable(text, "Unsent text")), files, status);
  }

  /** Return the text that the user has attached as a file, once it is read. It exists nowhere else. */
  textIn(upload) {
    if (upload.state.isTyped && !this.typed.has(upload)) this.readText(upload);
    return this.typed.get(upload);
  }

  async readText(upload) {
    this.typed.set(upload, "");
    const blob = await upload.read();
    this.typed.set(upload, await blob?.text());
    this.draw();
  }

  draftRowOf({ chatId, text }) {
    const discard = () => {
      discardDraft(this.chats.me.user_id, chatId);
      this.draw();
    };
    return h("li", null, copyable(text, "Unsent text"), problemOf(LEFT_DRAFT, discard));
  }
}

function problemOf(sentence, discard) {
  return h("p", { className: "problem unsent-actions" }, sentence, " ", h("button", { className: "plain", onclick: discard }, "Discard"));
}
