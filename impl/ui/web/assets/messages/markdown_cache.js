// The parsed Markdown and the mentions of one chat's texts. A node parses them (see impl/chat/markdown.py), in batches.

import { sleep } from "../cluster/cluster.js";

const MAX_TREES = 600; // more than the texts and quotes in a full window
const MAX_TEXTS = 100; // per request
const MAX_BYTES = 60_000; // of the texts in a request
const RETRY_MS = 15_000; // the pause after a failure
const MARKUP = /[*`\\]|~~|(?<![a-z0-9_])_|\]\(|<(?:https?|mailto):|^(?: {4}|\t)|^[ \t]*(?:>|(?:[-+]|\d+[.)])(?:\s|$))/im;
const NO_MENTIONS = { names: [], broadcasts: [] };

export class MarkdownCache {
  /** ``changed`` is called when ``get`` is worth calling again. */
  constructor(cluster, changed = () => {}) {
    this.cluster = cluster;
    this.changed = changed;
    this.trees = new Map(); // {tree, mentions} by text, least recently used first
    this.wanted = new Set(); // texts that wait for their trees
  }

  /** Return a text's blocks. Until they arrive, or if it has no markup, it is one plain paragraph. */
  get(text) {
    return this.treeOf(text) ?? [{ tag: "p", children: [text] }];
  }

  /** Return a text's blocks if they have arrived. Otherwise request them, if it has markup. */
  treeOf(text) {
    return MARKUP.test(text) ? this.lookUp(text)?.tree : undefined;
  }

  /** Return the ``names`` and ``broadcasts`` that a node finds in a text: none until they arrive. */
  mentionsIn(text) {
    if (!text.includes("@")) return NO_MENTIONS;
    return this.lookUp(text)?.mentions ?? NO_MENTIONS;
  }

  lookUp(text) {
    const parsed = this.trees.get(text);
    if (this.trees.delete(text)) this.trees.set(text, parsed);
    else {
      if (!this.wanted.size) setTimeout(() => this.load(), 0);
      this.wanted.add(text);
    }
    return parsed;
  }

  /** Make one attempt to have a text's blocks ready for ``get``. */
  async prepare(text) {
    if (MARKUP.test(text)) await this.parse([text], { timeout_ms: 0 }).catch(() => {});
  }

  async parse(texts, options) {
    const { items, mentions } = await this.cluster.request("POST", "/v1/markdown", { body: { texts }, ...options });
    for (const [at, text] of texts.entries()) {
      this.trees.set(text, { tree: items[at], mentions: mentions?.[at] });
      this.wanted.delete(text);
    }
  }

  clear() {
    this.trees.clear();
  }

  /** Drop the least recently used trees, except those in use, which would be requested again at once. */
  evictAround(use) {
    const mark = Symbol("trees before this one were not used");
    this.trees.set(mark, null);
    use();
    for (const text of this.trees.keys()) {
      if (text === mark || this.trees.size <= MAX_TREES + 1) break;
      this.trees.delete(text);
    }
    this.trees.delete(mark);
  }

  async load() {
    const texts = this.nextBatch();
    try {
      await this.parse(texts);
    } catch {
      await sleep(RETRY_MS); // the texts are readable as they are
      this.wanted.clear();
    }
    if (this.wanted.size) setTimeout(() => this.load(), 0);
    this.evictAround(this.changed);
  }

  /** Return the texts for one request, starting with the newest, which are most likely in view. */
  nextBatch() {
    let bytes = 0;
    const fits = (text, at) => (bytes += 3 * JSON.stringify(text).length) <= MAX_BYTES || at === 0;
    return [...this.wanted].slice(-MAX_TEXTS).reverse().filter(fits);
  }
}
