// The bytes of the previews of all chats, within one budget.
//
// They are not stored, because a closed app would not learn that their messages were deleted.

const MAX_BYTES = 64 * 2 ** 20;
const MAX_FILES = 250; // as many messages as one request can check

export class PreviewCache {
  /** ``signal`` empties the cache when the session ends. */
  constructor(signal) {
    this.signal = signal;
    this.entries = new Map(); // {chatId, seq, blob} by file id, least recently used first
    signal.addEventListener("abort", () => this.entries.clear());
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

  /** See ``MessageCopies``. An edit changes no file. */
  copies() {
    return [...this.entries].map(([id, { chatId, seq }]) => ({ chatId, seq, isCurrent: () => true, drop: () => this.dropFile(id) }));
  }
}
