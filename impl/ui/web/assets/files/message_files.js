// The files of a chat's loaded messages. Previews load only near the screen, and are freed when the chat closes.

import { h } from "../widgets/dom.js";
import { FileCard } from "./file_card.js";

const MAX_OFFSCREEN_BYTES = 64 * 2 ** 20; // of images, including their decoded pixels

export class MessageFiles {
  constructor(chat) {
    this.chat = chat;
    this.cards = new Map(); // by file id, least recently shown first
  }

  /** Return a new element for a message's files. */
  elementOf({ seq, files }) {
    for (const file of files) if (!this.cards.has(file.file_id)) this.cards.set(file.file_id, new FileCard(this.chat, seq, file));
    return h("ul", { className: "files", "aria-label": "Files" }, files.map((file) => this.cards.get(file.file_id).build()));
  }

  /** Load the previews of these messages that reach between ``top`` and ``bottom``, and limit the others. */
  show(messages, top, bottom) {
    const cards = messages.flatMap(({ files = [] }) => files.map((file) => this.cards.get(file.file_id)));
    const near = cards.filter((card) => card.isBetween(top, bottom)).reverse(); // newest first
    for (const card of near) {
      this.cards.delete(card.file.file_id);
      this.cards.set(card.file.file_id, card);
      card.load();
    }

    let bytes = 0;
    for (const card of [...this.cards.values()].reverse()) {
      if (near.includes(card) || card.viewer) continue;
      bytes += card.image?.bytes ?? 0;
      if (card.loading || (card.image && bytes > MAX_OFFSCREEN_BYTES)) card.unload();
    }
  }

  /** Forget the files that none of these messages has. */
  retain(messages) {
    if (!this.cards.size) return;
    const bySeq = new Map(messages.map((message) => [message.seq, message]));
    for (const [id, card] of this.cards) {
      const message = bySeq.get(card.seq);
      if (message?.files?.some((file) => file.file_id === id)) continue;
      if (message) card.deleted.abort(); // otherwise it has only scrolled away, and a download continues
      card.unload();
      this.cards.delete(id);
    }
  }

  unload() {
    for (const card of this.cards.values()) card.unload();
  }
}
