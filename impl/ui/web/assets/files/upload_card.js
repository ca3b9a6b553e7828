// Shows an unsent file: its thumbnail, name, size, and progress or problem.

import { formatSize, h, isolate, setText } from "../widgets/dom.js";
import { icon } from "../widgets/icons.js";
import { asImage } from "./image_header.js";

export class UploadCard {
  constructor(upload) {
    const name = isolate(upload.state.name);
    this.upload = upload;
    this.thumbnail = h("span", { className: "thumbnail" }, icon("file"));
    this.detail = h("small", { "aria-live": "off" });
    this.progress = h("progress", { max: 100, "aria-label": `Upload of ${name}`, "aria-live": "off" });
    this.problem = h("p", { className: "problem", role: "alert" });
    this.controls = h("span", { className: "controls" }); // filled by the upload's owner
    const summary = h("span", { className: "summary" }, h("span", { title: name }, name), this.detail, this.progress);
    this.element = h("li", { className: "upload" }, this.thumbnail, summary, this.controls, this.problem);
    this.draw();
  }

  draw() {
    const { size, sentBytes, problem } = this.upload.state;
    const percent = Math.floor((100 * sentBytes) / (size || 1));
    this.progress.value = percent;
    this.progress.hidden = this.upload.isComplete || Boolean(problem);
    setText(this.detail, `${formatSize(size)} · ${this.describe(percent)}`);
    setText(this.problem, problem ?? "");
  }

  describe(percent) {
    const { state, isComplete, isStalled } = this.upload;
    if (state.problem) return "not uploaded";
    if (isComplete) return "ready";
    return isStalled ? "retrying …" : `${percent}%`;
  }

  async showThumbnail(blob) {
    const { signal } = this.upload;
    const image = await asImage(blob).catch(() => null); // the upload reports a file that cannot be read
    if (!image || signal.aborted) return;
    const src = URL.createObjectURL(image.blob);
    signal.addEventListener("abort", () => URL.revokeObjectURL(src));
    this.thumbnail.replaceChildren(h("img", { src, alt: "", onerror: () => this.thumbnail.replaceChildren(icon("file")) }));
  }
}
