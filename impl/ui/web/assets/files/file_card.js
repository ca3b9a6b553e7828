// One file of a message: its name, size, download button and preview.
//
// The name and size decide how much room the preview gets, so no message changes its height when the bytes arrive. Only
// the bytes decide what is shown there.

import { RequestRejected, sleep } from "../cluster/cluster.js";
import { formatSize, h, isolate, setText } from "../widgets/dom.js";
import { fetchFile, saveBlob } from "./download.js";
import { actionButton, showPanel } from "../widgets/forms.js";
import { icon } from "../widgets/icons.js";
import { MAX_IMAGE_BYTES, asImage } from "./image_header.js";
import { plainText, showText } from "./text_viewer.js";

const IMAGE_NAME = /\.(a?png|jpe?g|jfif|gif|webp)$/i;
const TEXT_NAMES = [
  /\.(txt|log(\.\d+)?|out|err|md|rst|tex|csv|tsv|diff|patch)$/i,
  /\.(jsonl?|xml|ya?ml|toml|ini|cfg|conf|config|env|properties|lock|service|tf|proto)$/i,
  /\.(sql|(ba|z)?sh|bat|ps1|py|m?js|jsx|tsx?|s?css|go|rs|java|kt|swift|rb|php|lua|c|cc|cs|h|[ch]pp)$/i,
  /^\.?[^.]+$|^Dockerfile\./, // without an extension, such as Makefile and .gitignore
];
const TEXT_BYTES = 2048;
const TEXT_LINES = 5;
const RETRY_MS = 5000;
const NO_PREVIEW = "No preview. Download the file to open it.";

export function previewKindOf({ name, size }) {
  if (!size) return null;
  if (IMAGE_NAME.test(name) && size <= MAX_IMAGE_BYTES) return "image";
  return TEXT_NAMES.some((pattern) => pattern.test(name)) ? "text" : null;
}

export function firstLines(text) {
  return plainText(text).replace(/^\s*\n/, "").split("\n", TEXT_LINES);
}

export class FileCard {
  constructor(chat, seq, file) {
    this.cluster = chat.chats.cluster;
    this.previews = chat.chats.previews;
    this.chatId = chat.id;
    this.path = `/v1/chats/${chat.id}/files/${file.file_id}`;
    this.seq = seq;
    this.file = file;
    this.name = isolate(file.name);
    this.kind = previewKindOf(file);
    this.deleted = new AbortController();
    this.isRemoved = false;
    this.savedBytes = null; // during a download
    this.viewer = null; // the open dialog

    // The preview.
    this.loading = null; // an AbortController
    this.image = null; // a blob URL
    this.lines = null;
    this.note = null; // shown in its place
    this.isConfirmed = false; // whether a node was asked for the file since the chat was opened
  }

  get isCached() {
    return this.previews.has(this.file.file_id);
  }

  /** Whether the preview is neither there nor on its way. */
  get isBlank() {
    return Boolean(this.kind) && !(this.loading || this.image || this.lines || this.note || this.isRemoved);
  }

  isBetween(top, bottom) {
    const box = this.element.getBoundingClientRect();
    return box.bottom > top && box.top < bottom;
  }

  // --- Preview ---

  async load() {
    this.loading = new AbortController();
    const { signal } = this.loading;
    while (this.loading && !signal.aborted) {
      try {
        await (this.kind === "image" ? this.loadImage(signal) : this.loadText(signal));
      } catch (error) {
        if (signal.aborted) return;
        await this.handleFailure(error);
      }
    }
  }

  /** Return the file's first ``size`` bytes, from the cache if possible. */
  async read(size, signal) {
    const { cluster, path, file, previews, chatId, seq } = this;
    const cached = previews.get(file.file_id);
    if (cached && !this.isConfirmed) this.checkRemoval();
    this.isConfirmed = true;
    if (cached) return cached;

    const blob = await fetchFile(cluster, path, size, size < file.size ? { start: 0, signal } : { signal });
    if (!signal.aborted) previews.put(file.file_id, { chatId, seq, blob });
    return blob;
  }

  /** Ask for one byte, because no event reports that an administrator has removed a file. */
  async checkRemoval() {
    try {
      await fetchFile(this.cluster, this.path, 1, { start: 0, signal: this.previews.signal });
    } catch (error) {
      if (error.kind === "file-removed") this.markRemoved();
    }
  }

  async loadImage(signal) {
    const image = await asImage(await this.read(this.file.size, signal));
    if (signal.aborted) return;
    if (image) this.setPreview({ image: URL.createObjectURL(image) });
    else this.setPreview({ note: NO_PREVIEW });
  }

  async loadText(signal) {
    const start = await this.read(Math.min(this.file.size, TEXT_BYTES), signal);
    const text = await start.text();
    if (signal.aborted) return;
    this.setPreview(text.includes("\0") ? { note: NO_PREVIEW } : { lines: firstLines(text) });
  }

  async handleFailure(error) {
    if (error.status === 401) throw error; // leads to the login form
    if (error.kind === "file-removed") return this.markRemoved();
    if (error instanceof RequestRejected) return this.setPreview({ note: error.message });
    this.previews.dropFile(this.file.file_id); // the browser may have lost the bytes
    this.note = "The preview cannot be loaded. Trying again …";
    this.drawPreview();
    await sleep(RETRY_MS);
  }

  unload() {
    this.setPreview({});
  }

  setPreview({ image = null, lines = null, note = null }) {
    this.loading?.abort();
    this.viewer?.close();
    if (this.image) URL.revokeObjectURL(this.image);
    Object.assign(this, { loading: null, image, lines, note });
    this.drawPreview();
  }

  markRemoved() {
    this.isRemoved = true;
    this.previews.dropFile(this.file.file_id);
    this.unload();
    this.drawDetail();
  }

  // --- Actions ---

  async download() {
    if (this.savedBytes !== null) return;
    const { cluster, file } = this;
    const signal = AbortSignal.any([cluster.session.signal, this.deleted.signal]);
    const onProgress = (bytes) => {
      this.savedBytes = bytes;
      this.drawDetail();
    };

    onProgress(0);
    try {
      saveBlob(await fetchFile(cluster, this.path, file.size, { signal, onProgress, isUrgent: true }), file.name, signal);
    } catch (error) {
      if (error.kind === "file-removed") this.markRemoved();
      throw error; // the page shows it
    } finally {
      onProgress(null);
    }
  }

  view() {
    const onclose = () => (this.viewer = null);
    if (this.image) this.viewer = this.showImage(onclose);
    if (this.lines) this.viewer = showText(this, onclose);
  }

  showImage(onclose) {
    const stage = h("div", { className: "stage", tabIndex: 0, role: "group", "aria-label": "Image" }, h("img", { src: this.image, alt: this.name }));
    const zoom = actionButton("Actual size", () => {
      const isZoomed = stage.classList.toggle("is-zoomed");
      zoom.textContent = isZoomed ? "Fit to window" : "Actual size";
    });
    const actions = h("div", { className: "actions" }, zoom, actionButton("Download", () => this.download()));
    return showPanel(this.name, { className: "viewer", onclose }, stage, actions);
  }

  // --- Rendering ---

  /** Return a new element, which takes over from the previous one. */
  build() {
    const { name, kind } = this;
    const id = this.file.file_id; // a button's value identifies its successor, which inherits the focus
    const className = kind === "image" ? "frame picture" : "frame lines";
    if (kind) this.frame = h("button", { className, value: `view ${id}`, "aria-live": "off", onclick: () => this.view() });
    this.detail = h("small", { "aria-live": "off" });
    this.button = actionButton(icon("download"), () => this.download(), { className: "plain tool", value: `download ${id}`, title: "Download", "aria-label": `Download ${name}` });
    const summary = h("span", { className: "summary" }, h("span", { title: name }, name), this.detail);
    this.element = h("li", { className: "file" }, this.frame, h("div", { className: "caption" }, icon("file"), summary, this.button));
    this.drawPreview();
    this.drawDetail();
    return this.element;
  }

  drawPreview() {
    this.frame?.replaceChildren(this.previewElement());
    this.frame?.setAttribute("aria-disabled", !this.image && !this.lines);
  }

  previewElement() {
    const { image, lines } = this;
    if (image) return h("img", { src: image, alt: `View ${this.name}`, onerror: () => this.image === image && this.setPreview({ note: NO_PREVIEW }) });
    if (lines) return h("samp", { dir: "ltr", title: `Read ${this.name}` }, h("span", { className: "spoken" }, `Read ${this.name}: `), lines.join("\n"));
    return h("small", null, this.isRemoved ? "An administrator removed this file." : (this.note ?? "Loading …"));
  }

  drawDetail() {
    const { size } = this.file;
    const progress = this.savedBytes === null ? "" : ` · downloading, ${Math.floor((100 * this.savedBytes) / (size || 1))}%`;
    setText(this.detail, formatSize(size) + (this.isRemoved ? " · removed" : progress));
    this.button.setAttribute("aria-disabled", this.isRemoved); // a disabled button would lose the focus
  }
}
