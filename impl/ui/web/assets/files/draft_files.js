// The files that are attached to a chat's next message. They upload while the user writes.

import { h, isolate, plural, setChildren, setText } from "../widgets/dom.js";
import { draftFilesOf, saveDraftFiles } from "../composing/drafts.js";
import { icon } from "../widgets/icons.js";
import { Upload, newUploadState } from "./upload.js";

const MAX_FILES = 10; // per message
const TOO_MANY = `A message can have ${MAX_FILES} files.`;

export class DraftFiles {
  constructor(chat, composer) {
    this.chat = chat;
    this.composer = composer;
    this.uploads = [];

    this.list = h("ul", { className: "uploads", "aria-label": "Attached files" });
    this.notice = h("p", { className: "problem file-notice", role: "alert" });
    this.status = h("p", { className: "spoken", role: "status" });
    this.picker = h("input", { type: "file", multiple: true, hidden: true, onchange: () => this.takePicked() });
    const label = "Attach files";
    this.button = h("button", { type: "button", className: "plain tool attach", title: label, "aria-label": label, onclick: () => this.picker.click() }, icon("attach"));
    this.adopt(draftFilesOf(chat).map((state) => this.start(state)));
  }

  start(state) {
    const { chats, id } = this.chat;
    return new Upload(chats.cluster, id, state, chats.stream.ended.signal);
  }

  takePicked() {
    this.composer.attach([...this.picker.files]);
    this.picker.value = ""; // or picking the same file again would not be a change
  }

  /** Attach as many files as fit, and return whether all did. */
  add(files, { isTyped = false } = {}) {
    const fitting = files.slice(0, Math.max(MAX_FILES - this.uploads.length, 0));
    const others = files.slice(fitting.length);
    this.adopt(fitting.map((file) => this.start(newUploadState(this.chat.chats.me.user_id, file, isTyped))));
    if (!others.length) return true;

    const more = others.length > 1 ? ` and ${others.length - 1} more` : "";
    this.warn(`${TOO_MANY} Send these first, and then attach ${isolate(others[0].name)}${more}.`);
    return false;
  }

  /** Become the owner of these uploads. */
  adopt(uploads) {
    for (const upload of uploads) {
      upload.changed = () => this.save();
      upload.card.controls.replaceChildren(...this.controlsOf(upload));
    }
    this.set([...this.uploads, ...uploads]);
  }

  controlsOf(upload) {
    const button = (label, sign, action) => {
      const onclick = () => {
        this.composer.text.focus(); // the button is about to disappear
        this.warn("");
        return action();
      };
      return h("button", { type: "button", className: `plain tool ${sign}`, title: label, "aria-label": `${label}: ${isolate(upload.state.name)}`, onclick }, icon(sign));
    };
    return [button("Try again", "retry", () => upload.retry()), button(upload.state.isTyped ? "Turn back into text" : "Remove", "remove", () => this.remove(upload))];
  }

  async remove(upload) {
    const typed = upload.state.isTyped && (await (await upload.read())?.text()); // it exists nowhere else
    if (!this.uploads.includes(upload)) return;
    if (typed) this.composer.restoreText(typed);
    this.set(this.uploads.filter((other) => other !== upload));
    upload.release();
    upload.cancel();
  }

  /** Return whether the files can be sent, and otherwise say why not. */
  reportValidity() {
    const failed = this.uploads.find(({ state }) => state.problem);
    const excess = this.uploads.length - MAX_FILES; // after a message was taken back
    if (failed) this.warn(`Nothing was sent, because ${isolate(failed.state.name)} is not uploaded. Remove it, or try it again.`);
    else if (excess > 0) this.warn(`${TOO_MANY} Remove ${excess}.`);
    return !failed && excess <= 0;
  }

  /** Return the uploads, for their next owner. */
  take() {
    const { uploads } = this;
    for (const { card } of uploads) card.controls.replaceChildren();
    this.set([]);
    return uploads;
  }

  warn(text) {
    setText(this.notice, text);
  }

  set(uploads) {
    this.uploads = uploads;
    this.save();
    this.warn("");
    setChildren(this.list, uploads.map(({ card }) => card.element));
    setText(this.status, uploads.length ? `${plural(uploads.length, "file")} attached` : "");
  }

  save() {
    saveDraftFiles(this.chat, this.uploads);
  }
}
