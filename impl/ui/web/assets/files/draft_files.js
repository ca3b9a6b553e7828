// The files that are attached to a chat's next message. They upload while the user writes.

import { h, isolate, plural, setChildren, setText } from "../widgets/dom.js";
import { draftFilesOf, saveDraftFiles, saveDraftProgress } from "../composing/drafts.js";
import { icon } from "../widgets/icons.js";
import { Upload, alternativeStateOf, newUploadState } from "./upload.js";

const MAX_FILES = 10; // per message
const TOO_MANY = `A message can have ${MAX_FILES} files.`;

export class DraftFiles {
  constructor(chat, composer) {
    this.chat = chat;
    this.composer = composer;
    this.uploads = [];
    this.isStored = true;

    this.list = h("ul", { className: "uploads", "aria-label": "Attached files" });
    this.notice = h("p", { className: "problem file-notice", role: "alert" });
    this.status = h("p", { className: "spoken", role: "status" });
    this.picker = h("input", { type: "file", multiple: true, hidden: true, onchange: () => this.takePicked() });
    const label = "Attach files";
    this.button = h("button", { type: "button", className: "plain tool attach", title: label, "aria-label": label, onclick: () => this.picker.click() }, icon("attach"));
    this.show(draftFilesOf(chat).map((state) => this.start(state)));
  }

  start(state, options) {
    const { chats, id } = this.chat;
    return new Upload(chats.cluster, id, state, chats.stream.ended.signal, options);
  }

  /** Take over what another tab has attached, removed or sent. */
  followDraft() {
    if (!this.isStored) return;
    const current = [];
    for (const state of draftFilesOf(this.chat)) {
      const upload = this.uploads.find((one) => one.state.id === state.id) ?? this.start(state, { isMirror: true });
      if (upload.isMirror) upload.mirror(state);
      current.push(upload);
    }
    for (const upload of this.uploads) if (!current.includes(upload)) upload.stop();
    this.show(current);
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

  choiceOf(upload) {
    const { name, isOriginal } = upload.state;
    const label = "Send the original, with any location";
    const box = h("input", { type: "checkbox", checked: isOriginal, "aria-label": `${label}: ${isolate(name)}`, onchange: () => this.switchVersion(upload) });
    return h("label", { className: "choice" }, box, label);
  }

  switchVersion(upload) {
    const hadFocus = upload.card.choice.contains(document.activeElement);
    const successor = this.start(alternativeStateOf(upload.state));
    upload.stop();
    upload.cancel();
    this.set(this.uploads.map((one) => (one === upload ? successor : one)));
    if (hadFocus) successor.card.choice.querySelector("input").focus();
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
    for (const upload of uploads) {
      upload.takeOver();
      upload.card.controls.replaceChildren();
      upload.card.choice.replaceChildren();
    }
    this.set([]);
    return uploads;
  }

  warn(text) {
    setText(this.notice, text);
  }

  set(uploads) {
    this.isStored = saveDraftFiles(this.chat, uploads);
    this.composer.reportUnstored();
    this.warn("");
    this.show(uploads);
  }

  show(uploads) {
    for (const upload of uploads.filter((one) => !this.uploads.includes(one))) {
      upload.changed = () => saveDraftProgress(this.chat, upload.state);
      upload.card.controls.replaceChildren(...this.controlsOf(upload));
      upload.card.choice.replaceChildren(this.choiceOf(upload));
    }
    this.uploads = uploads;
    setChildren(this.list, uploads.map(({ card }) => card.element));
    setText(this.status, uploads.length ? `${plural(uploads.length, "file")} attached` : "");
  }
}
