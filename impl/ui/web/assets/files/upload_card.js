// Shows an unsent file: its thumbnail, name, size, and progress or problem.

import { formatSize, h, isolate, setText } from "../widgets/dom.js";
import { icon } from "../widgets/icons.js";
import { asImage } from "./image_header.js";

export class UploadCard {
  constructor(upload) {
    this.upload = upload;
    this.thumbnail = h("span", { className: "thumbnail" }, icon("file"));
    this.name = h("span");
    this.detail = h("small", { "aria-live": "off" });
    this.progress = h("progress", { max: 100, "aria-live": "off" });
    this.problem = h("p", { className: "problem", role: "alert" });
    this.controls = h("span", { className: "controls" }); // filled by the upload's owner
    this.choice = h("div", { className: "original" }); // likewise
    const summary = h("span", { className: "summary" }, this.name, this.detail, this.progress);
    this.element = h("li", { className: "upload" }, this.thumbnail, summary, this.controls, this.problem, this.choice);
    this.draw();
  }

  draw() {
    const { size, sentBytes, problem, alternative } = this.upload.state;
    const name = isolate(this.upload.state.name); // a photo's copy may have another extension
    setText(this.name, name);
    this.name.title = name;
    this.progress.setAttribute("aria-label", `Upload of ${name}`);
    this.choice.hidden = !alternative;

    const percent = Math.floor((100 * sentBytes) / (size || 1));
    this.progress.value = percent;
    this.progress.hidden = this.upload.isComplete || Boolean(problem);
    setText(this.detail, `${formatSize(size)} · ${this.describe(percent)}`);
    setText(this.problem, problem ?? "");
  }

  describe(percent) {
    const { state, isComplete, isStalled } = this.upload;
    if (state.problem) return "not uploaded";
    if (state.isUnchecked) return "preparing …";
    if (isComplete) return "ready";
    return isStalled ? "retrying …" : `${percent}%`;
  }

  async showThumbnail(blob) {
    const { signal } = this.upload;
    const image = await asImage(blob).catch(() => null); // the upload reports a file that cannot be read
    if (!image || signal.aborted) return;
    const src = URL.createObjectURL(image);
    signal.addEventListener("abort", () => URL.revokeObjectURL(src));
    this.thumbnail.replaceChildren(h("img", { src, alt: "", onerror: () => this.thumbnail.replaceChildren(icon("file")) }));
  }
}
