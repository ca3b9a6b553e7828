// The files of a chat's loaded messages. Only the images near the screen stay decoded; the cache has the bytes of others.

import { h } from "../widgets/dom.js";
import { FileCard } from "./file_card.js";

export class MessageFiles {
  constructor(chat) {
    this.chat = chat;
    this.cards = new Map(); // by file id
    this.near = []; // the cards on or near the screen, newest first
    this.onScreen = [];
  }

  /** Return a new element for a message's files. */
  elementOf({ seq, files }) {
    for (const file of files) if (!this.cards.has(file.file_id)) this.cards.set(file.file_id, new FileCard(this.chat, seq, file));
    return h("ul", { className: "files", "aria-label": "Files" }, files.map((file) => this.cards.get(file.file_id).build()));
  }

  /** Show the previews of these messages within ``margin_px`` of the screen, which spans from ``top`` to ``bottom``. */
  show(messages, top, bottom, margin_px) {
    const cards = messages.flatMap(({ files = [] }) => files.map((file) => this.cards.get(file.file_id)));
    this.near = cards.filter((card) => card.isBetween(top - margin_px, bottom + margin_px)).reverse();
    this.onScreen = this.near.filter((card) => card.isBetween(top, bottom));
    for (const card of this.cards.values()) {
      const isNeeded = this.near.includes(card) || card.viewer;
      if (!isNeeded && (card.loading || card.image)) card.unload();
    }
    this.loadNear();
  }

  /** The previews on screen have the link to themselves, and the others follow. */
  loadNear() {
    const isScreenWaiting = this.onScreen.some((card) => !card.isCached && (card.isBlank || card.loading));
    for (const card of this.near) {
      const mayLoad = !isScreenWaiting || card.isCached || this.onScreen.includes(card);
      if (mayLoad && card.isBlank) card.load().then(() => this.loadNear());
      if (!mayLoad && card.loading) card.unload();
    }
  }

  /** Forget the files that none of these messages has. */
  retain(messages) {
    if (!this.cards.size) return;
    const bySeq = new Map(messages.map((message) => [message.seq, message]));
    for (const [id, card] of this.cards) {
      const message = bySeq.get(card.seq);
      if (message?.files?.some((file) => file.file_id === id)) continue;
      card.unload();
      this.cards.delete(id);
      if (!message) continue; // it has only scrolled away, and a download continues
      card.deleted.abort();
      this.chat.chats.previews.dropFile(id);
    }
    this.near = this.near.filter((card) => this.cards.has(card.file.file_id));
    this.onScreen = this.onScreen.filter((card) => this.near.includes(card));
  }

  /** Take the event of a deletion, also while the chat is closed. */
  drop(seq) {
    for (const card of this.cards.values()) if (card.seq === seq) card.deleted.abort();
  }

  unload() {
    this.near = [];
    this.onScreen = [];
    for (const card of this.cards.values()) {
      card.unload();
      card.isConfirmed = false;
    }
  }
}
