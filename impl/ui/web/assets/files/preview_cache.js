// The bytes of the previews of all chats, within one budget.
//
// They are not stored, because a closed app would not learn that their messages were deleted.

const MAX_BYTES = 64 * 2 ** 20;
const MAX_FILES = 250; // as many messages as one request can check
const CHECK_MS = 300_000; // no event reports that a user has erased all their messages

export class PreviewCache {
  /** ``signal`` empties the cache when the session ends. */
  constructor(cluster, signal) {
    this.cluster = cluster;
    this.signal = signal;
    this.entries = new Map(); // {chatId, seq, blob} by file id, least recently used first

    const timer = setInterval(() => this.checkAll(), CHECK_MS);
    signal.addEventListener("abort", () => {
      clearInterval(timer);
      this.entries.clear();
    });
  }

  has(fileId) {
    return this.entries.has(fileId);
  }

  get(fileId) {
    const entry = this.entries.get(fileId);
    if (entry) this.put(fileId, entry);
    return entry?.blob;
  }

  put(fileId, entry) {
    this.entries.delete(fileId);
    this.entries.set(fileId, entry);

    let bytes = [...this.entries.values()].reduce((sum, { blob }) => sum + blob.size, 0);
    for (const [id, { blob }] of this.entries) {
      if (bytes <= MAX_BYTES && this.entries.size <= MAX_FILES) return;
      this.entries.delete(id);
      bytes -= blob.size;
    }
  }

  dropFile(fileId) {
    this.entries.delete(fileId);
  }

  dropMessage(chatId, seq) {
    for (const [id, entry] of this.entries) if (entry.chatId === chatId && entry.seq === seq) this.entries.delete(id);
  }

  dropChat(chatId) {
    for (const [id, entry] of this.entries) if (entry.chatId === chatId) this.entries.delete(id);
  }

  /** Drop what was deleted in a chat without an event. After a failure, the next periodic check does it. */
  async check(chatId) {
    const seqs = [...this.entries.values()].filter((entry) => entry.chatId === chatId).map(({ seq }) => seq);
    if (!seqs.length) return;
    const path = `/v1/chats/${chatId}/timeline?seqs=${[...new Set(seqs)].join(",")}`;
    const page = await this.cluster.request("GET", path, { signal: this.signal }).catch(() => null);
    for (const { seq, deleted } of page?.items ?? []) if (deleted) this.dropMessage(chatId, seq);
  }

  async checkAll() {
    const chatIds = new Set([...this.entries.values()].map(({ chatId }) => chatId));
    for (const chatId of chatIds) await this.check(chatId);
  }
}
