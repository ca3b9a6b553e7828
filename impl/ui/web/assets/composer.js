// A chat's input field, for new messages, replies and edits.

import { h } from "./dom.js";
import { draftOf, saveDraft } from "./drafts.js";
import { MentionCompletion } from "./mention_completion.js";
import { isText } from "./message_kinds.js";
import { directionOf, previewOf } from "./message_text.js";
import { limitLength } from "./text_limit.js";

const TYPING_MS = 3000; // interval between typing notifications
const MAX_CHARACTERS = 4000; // of a message

export class Composer {
  constructor(chat) {
    this.chat = chat;
    this.subject = null; // the message being replied to or edited: {kind, message}
    this.typedAt = 0;

    this.about = h("div", { className: "about", hidden: true });
    this.text = h("textarea", { rows: 1, value: draftOf(chat), "aria-label": "Message", onkeydown: (event) => this.key(event) });
    this.text.addEventListener("input", () => {
      this.inputChanged();
      this.reportTyping();
    });
    this.counter = limitLength(this.text, MAX_CHARACTERS);
    this.completion = new MentionCompletion(this.text, chat.members, () => this.inputChanged());
    this.sendButton = h("button", null, "Send");
    this.element = h("form", null, this.completion.element, this.about, this.text, this.sendButton, this.counter);
    this.element.addEventListener("submit", (event) => {
      event.preventDefault();
      this.send();
    });
  }

  draw() {
    const { isReadOnly } = this.chat;
    this.text.disabled = isReadOnly;
    this.sendButton.disabled = isReadOnly;
    this.text.placeholder = isReadOnly ? "This account was closed" : "Write a message";
  }

  compose(kind, message) {
    const cancel = () => {
      this.cancelSubject();
      this.text.focus();
    };
    this.cancelSubject();
    this.subject = { kind, message };
    this.about.replaceChildren(
      h("p", { className: "preview" }, kind === "edit" ? "Editing" : [h("b", null, "Replying to "), ...previewOf(this.chat, message)]),
      h("button", { type: "button", className: "plain", onclick: cancel }, "Cancel"),
    );
    this.about.hidden = false;

    if (kind === "edit") this.text.value = message.text;
    this.inputChanged();
    this.text.focus();
  }

  cancelSubject() {
    if (this.subject?.kind === "edit") this.text.value = draftOf(this.chat);
    this.subject = null;
    this.about.hidden = true;
    this.inputChanged();
  }

  reportTyping() {
    if (!this.text.value || Date.now() - this.typedAt < TYPING_MS) return;
    this.typedAt = Date.now();
    this.chat.request("PUT", "/typing", { timeout_ms: 0 }).catch(() => {});
  }

  send() {
    const { chat, subject } = this;
    const text = this.text.value.replace(/^\s*\n/, "").trimEnd(); // pasted code keeps its indentation
    if (!text || !this.text.reportValidity()) return;
    this.text.value = "";
    this.typedAt = 0;
    this.cancelSubject();
    this.completion.update();

    if (subject) chat.sendAbout(subject.message, subject.kind, text);
    else chat.chats.outbox.add(chat.id, { text });
    if (subject?.kind !== "edit") chat.list.showEnd();
  }

  key(event) {
    if (this.completion.key(event)) return;
    const addsLine = event.shiftKey || matchMedia("(pointer: coarse)").matches; // on-screen keyboards have no Shift+Enter
    const hasModifier = event.altKey || event.ctrlKey || event.metaKey || event.shiftKey;
    if (event.key === "Enter" && !addsLine) this.send();
    else if (event.key === "Escape" && this.subject) this.cancelSubject();
    else if (event.key === "ArrowUp" && !hasModifier && !this.text.value && !this.subject) this.editLast();
    else return;
    event.preventDefault();
  }

  /** Edit the user's last message, unless a later one may be missing from the list. */
  editLast() {
    const { chats, id, list } = this.chat;
    if (list.timeline.hasNewer || list.timeline.jump || chats.outbox.of(id).length) return;
    const last = list.timeline.items.findLast((item) => item.author === chats.me.user_id && isText(item) && !item.deleted);
    if (last) this.compose("edit", last);
  }

  inputChanged() {
    const { element, text } = this;
    if (this.subject?.kind !== "edit") saveDraft(this.chat, text.value);
    this.counter.update();
    text.dir = directionOf(text.value);

    element.style.minHeight = `${element.offsetHeight}px`; // measuring must not resize the messages, which would scroll them
    text.style.height = "auto";
    const borders = text.offsetHeight - text.clientHeight; // height includes borders, scrollHeight does not
    text.style.height = `${text.scrollHeight + borders}px`; // the style sheet sets the maximum
    element.style.minHeight = "";
    this.chat.list.followScrolling(); // a form that shrinks scrolls the list, and may grow again before the scroll event
  }
}
