// Whom the messages of a chat mention. As for a node, a name that an edit has added is no mention.

const MAX_ORIGINALS = 600; // more than the messages in a full window

export class Mentions {
  constructor(chat) {
    this.chat = chat;
    this.originals = new Map(); // the texts before any edit, by sequence number; "" until they arrive
  }

  /** Return the ``names`` and ``broadcasts`` of a message: none until they are known. ``unedited`` precedes a pending first edit. */
  of({ seq, text = "", edited, unedited }) {
    const { markdown } = this.chat;
    const current = markdown.mentionsIn(text);
    if ((!edited && unedited === undefined) || !current.names.length) return current;

    if (edited && !this.originals.has(seq)) this.loadOriginal(seq);
    const original = markdown.mentionsIn(unedited ?? this.originals.get(seq));
    return {
      names: current.names.filter((name) => original.names.includes(name)),
      broadcasts: current.broadcasts.filter((name) => original.names.includes(name)),
    };
  }

  async loadOriginal(seq) {
    const { chat } = this;
    if (this.originals.size >= MAX_ORIGINALS) this.clear();
    this.originals.set(seq, "");
    const { items } = await chat.request("GET", `/messages?after=${seq - 1}&limit=1`, { timeout_ms: Infinity, signal: chat.chats.stream.ended.signal });
    this.originals.set(seq, items[0].text);
    chat.list.draw();
  }

  clear() {
    this.originals.clear();
  }
}
