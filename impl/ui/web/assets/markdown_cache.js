// The parsed Markdown of one chat's texts. A node parses them (see impl/chat/markdown.py), in batches.

import { sleep } from "./cluster.js";

const MAX_TREES = 600; // more than the texts and quotes in a full window
const MAX_TEXTS = 100; // per request
const MAX_BYTES = 60_000; // of the texts in a request
const RETRY_MS = 15_000; // the pause after a failure, such as the 404 of a node of an earlier release
const MARKUP = /[*`\\]|~~|(?<![a-z0-9_])_|\]\(|<(?:https?|mailto):|^(?: {4}|\t)|^[ \t]*(?:>|(?:[-+]|\d+[.)])(?:\s|$))/im;

export class MarkdownCache {
  /** ``changed`` is called when ``get`` is worth calling again. */
  constructor(cluster, changed) {
    this.cluster = cluster;
    this.changed = changed;
    this.trees = new Map(); // by text, least recently used first
    this.wanted = new Set(); // texts that wait for their trees
  }

  /** Return a text's blocks. Until they arrive, or if it has no markup, it is one plain paragraph. */
  get(text) {
    return this.treeOf(text) ?? [{ tag: "p", children: [text] }];
  }

  /** Return a text's blocks if they have arrived. Otherwise request them, if it has markup. */
  treeOf(text) {
    const tree = this.trees.get(text);
    if (this.trees.delete(text)) this.trees.set(text, tree);
    else if (MARKUP.test(text)) {
      if (!this.wanted.size) setTimeout(() => this.load(), 0);
      this.wanted.add(text);
    }
    return tree;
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
      const { items } = await this.cluster.request("POST", "/v1/markdown", { body: { texts } });
      texts.forEach((text, at) => (this.trees.set(text, items[at]), this.wanted.delete(text)));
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
