// The bar above the input field, which names the message that is being replied to or edited, and keeps up with it.

import { coalesced } from "../cluster/cluster.js";
import { h } from "../widgets/dom.js";
import { previewOf } from "../messages/message_text.js";

export class SubjectBar {
  /** ``cancel`` is called for the button, and ``editedWasDeleted`` when there is nothing left to edit. */
  constructor(chat, { cancel, editedWasDeleted }) {
    this.chat = chat;
    this.editedWasDeleted = editedWasDeleted;
    this.kind = null; // "reply" or "edit"
    this.message = null; // has only its ``seq`` until it is read
    this.reload = coalesced(() => this.read());
    this.preview = h("p", { className: "preview" });
    this.element = h("div", { className: "about", hidden: true }, this.preview, h("button", { type: "button", className: "plain", onclick: cancel }, "Cancel"));
  }

  show(kind, message) {
    this.kind = kind;
    this.message = message;
    this.draw();
  }

  draw() {
    this.element.hidden = !this.kind;
    this.preview.replaceChildren(...this.content());
  }

  content() {
    const { kind, message } = this;
    if (!kind) return [];
    if (kind === "edit") return ["Editing"];
    const lead = h("b", null, "Replying to ");
    if (message.deleted) return [lead, "a deleted message"];
    return message.author ? [lead, ...previewOf(this.chat, message)] : [lead, "a message"];
  }

  /** See ``MessageCopies``. */
  copies() {
    const { chat, message } = this;
    if (!message || message.deleted) return [];
    return [{ chatId: chat.id, seq: message.seq, isCurrent: ({ text }) => text === message.text, drop: (item) => this.drop(message.seq, item) }];
  }

  drop(seq, item) {
    if (seq !== this.message?.seq) return;
    this.update({ seq, deleted: item?.deleted });
    if (item) this.reload();
  }

  async read() {
    const { chat, message } = this;
    if (!message || message.deleted) return;
    const { items } = await chat.request("GET", `/timeline?seqs=${message.seq}`, { timeout_ms: Infinity, signal: chat.chats.stream.ended.signal });
    if (this.message === message) this.update(items[0] ?? { seq: message.seq, deleted: true });
  }

  update(message) {
    if (this.kind === "reply") this.show("reply", message);
    else if (message.deleted) this.editedWasDeleted();
  }
}
