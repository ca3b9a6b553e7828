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

const IMAGE_NAME = /\.(a?png|jpe?g|jfif|gif|webp)$/i;
const TEXT_NAME = /\.(txt|log|out|err|md|rst|csv|tsv|jsonl?|ya?ml|toml|ini|cfg|conf|diff|patch|sql|sh|py|js|ts|go|rs|java|rb|c|h|cpp)$/i;
const TEXT_BYTES = 2048;
const TEXT_LINES = 5;
const TERMINAL_CODES = /\x1b\[[0-?]*[ -/]*[@-~]?|\x1b\(.|[\x01-\x08\x0b\x0c\x0e-\x1f\x7f]/g; // such as the colors of a build log
const RETRY_MS = 5000;
const NO_PREVIEW = "No preview. Download the file to open it.";

function previewKindOf({ name, size }) {
  if (!size) return null;
  if (IMAGE_NAME.test(name) && size <= MAX_IMAGE_BYTES) return "image";
  return TEXT_NAME.test(name) ? "text" : null;
}

export function firstLines(text) {
  const plain = text.replace(TERMINAL_CODES, "");
  return plain.replace(/^\s*[\r\n]/, "").split(/\r*\n|\r/, TEXT_LINES);
}

export class FileCard {
  constructor(chat, seq, file) {
    this.cluster = chat.chats.cluster;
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
    this.image = null; // {url, bytes}
    this.lines = null;
    this.note = null; // shown in its place
  }

  isBetween(top, bottom) {
    const box = this.element.getBoundingClientRect();
    return box.bottom > top && box.top < bottom;
  }

  // --- Preview ---

  async load() {
    if (!this.kind || this.loading || this.image || this.lines || this.note || this.isRemoved) return;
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

  async loadImage(signal) {
    const image = await asImage(await fetchFile(this.cluster, this.path, this.file.size, { signal }));
    if (signal.aborted) return;
    if (image) this.setPreview({ image: { url: URL.createObjectURL(image.blob), bytes: image.blob.size + 4 * image.pixels } });
    else this.setPreview({ note: NO_PREVIEW });
  }

  async loadText(signal) {
    const start = await fetchFile(this.cluster, this.path, Math.min(this.file.size, TEXT_BYTES), { signal });
    const text = await start.text();
    if (signal.aborted) return;
    this.setPreview(text.includes("\0") ? { note: NO_PREVIEW } : { lines: firstLines(text) });
  }

  async handleFailure(error) {
    if (error.status === 401) throw error; // leads to the login form
    if (error.kind === "file-removed") return this.markRemoved();
    if (error instanceof RequestRejected) return this.setPreview({ note: error.message });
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
    if (this.image) URL.revokeObjectURL(this.image.url);
    Object.assign(this, { loading: null, image, lines, note });
    this.drawPreview();
  }

  markRemoved() {
    this.isRemoved = true;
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
    if (!this.image) return;
    const stage = h("div", { className: "stage", tabIndex: 0, role: "group", "aria-label": "Image" }, h("img", { src: this.image.url, alt: this.name }));
    const zoom = actionButton("Actual size", () => {
      const isZoomed = stage.classList.toggle("is-zoomed");
      zoom.textContent = isZoomed ? "Fit to window" : "Actual size";
    });
    const actions = h("div", { className: "actions" }, zoom, actionButton("Download", () => this.download()));
    this.viewer = showPanel(this.name, { className: "viewer", onclose: () => (this.viewer = null) }, stage, actions);
  }

  // --- Rendering ---

  /** Return a new element, which takes over from the previous one. */
  build() {
    const { name, kind } = this;
    const id = this.file.file_id; // a button's value identifies its successor, which inherits the focus
    if (kind === "image") this.frame = h("button", { className: "frame picture", value: `view ${id}`, "aria-live": "off", onclick: () => this.view() });
    if (kind === "text") this.frame = h("div", { className: "frame lines", "aria-live": "off" });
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
    if (this.kind === "image") this.frame.setAttribute("aria-disabled", !this.image);
  }

  previewElement() {
    const { image, lines } = this;
    if (image) return h("img", { src: image.url, alt: `View ${this.name}`, onerror: () => this.image === image && this.setPreview({ note: NO_PREVIEW }) });
    if (lines) return h("pre", { dir: "ltr" }, lines.join("\n"));
    return h("small", null, this.isRemoved ? "An administrator removed this file." : (this.note ?? "Loading …"));
  }

  drawDetail() {
    const { size } = this.file;
    const progress = this.savedBytes === null ? "" : ` · downloading, ${Math.floor((100 * this.savedBytes) / (size || 1))}%`;
    setText(this.detail, formatSize(size) + (this.isRemoved ? " · removed" : progress));
    this.button.setAttribute("aria-disabled", this.isRemoved); // a disabled button would lose the focus
  }
}
