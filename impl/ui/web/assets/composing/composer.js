// A chat's input field, for new messages, replies and edits.

import { h } from "../widgets/dom.js";
import { DraftFiles } from "../files/draft_files.js";
import { draftOf, isMarkedUnstored, markUnstored, migrateDraft, replyTargetOf, saveDraft, saveReplyTarget } from "./drafts.js";
import { confirmAction } from "../widgets/forms.js";
import { MentionCompletion } from "./mention_completion.js";
import { defaultTextOf, isOwn, isText, writtenTextOf } from "../messages/message_kinds.js";
import { directionOf } from "../messages/message_text.js";
import { SubjectBar } from "./subject_bar.js";
import { limitLength } from "../widgets/text_limit.js";

const TYPING_MS = 3000; // interval between typing notifications
const MAX_CHARACTERS = 4000; // of a message
const TEXT_FILE_NAME = "message.txt";
const INVISIBLE = /^[\s\p{Default_Ignorable_Code_Point}\p{Cc}\u2800]*$/u; // the last is the blank Braille pattern

/** Return a text as it is sent, which is empty if nothing of it can be seen. Pasted code keeps its indentation. */
function tidy(text) {
  return INVISIBLE.test(text) ? "" : text.replace(/\r\n?/g, "\n").replace(/^\s*\n/, "").trimEnd();
}

export class Composer {
  constructor(chat) {
    this.chat = chat;
    this.typedAt = 0;

    migrateDraft(chat);
    this.draft = draftOf(chat); // the field's text, except during an edit
    this.isStored = true;

    const cancel = () => {
      this.cancelSubject();
      this.text.focus();
    };
    this.subject = new SubjectBar(chat, { cancel, editedWasDeleted: () => this.abandonEdit() });
    this.text = h("textarea", { rows: 1, value: this.draft, "aria-label": "Message", onkeydown: (event) => this.key(event) });
    this.text.addEventListener("input", () => {
      this.inputChanged();
      this.reportTyping();
    });
    this.counter = limitLength(this.text, MAX_CHARACTERS);
    this.completion = new MentionCompletion(this.text, chat, () => this.inputChanged());
    this.sendButton = h("button", null, "Send");
    this.files = new DraftFiles(chat, this);
    this.offer = h("button", { type: "button", className: "attach-text", hidden: true, onclick: () => this.attachText() }, "Attach the text as a file");
    const { list, notice, status, picker, button } = this.files;
    this.element = h("form", { noValidate: true }, this.completion.element, this.subject.element, list, notice, status, picker, this.text, button, this.sendButton, this.counter, this.offer);
    this.element.addEventListener("submit", (event) => {
      event.preventDefault();
      if (document.activeElement === this.sendButton) this.text.focus();
      this.send();
    });
    this.showReplyTarget();
  }

  get isEditing() {
    return this.subject.kind === "edit";
  }

  get hasChangedEdit() {
    return this.isEditing && tidy(this.text.value) !== tidy(writtenTextOf(this.subject.message));
  }

  /** Whether the field has a changed edit, or a text or a file that could not be stored. */
  get hasUnstored() {
    return this.hasChangedEdit || !this.isStored || !this.files.isStored;
  }

  reportUnstored() {
    const hasEnded = this.chat.chats.stream.ended.signal.aborted;
    markUnstored(this.chat, this.hasUnstored && !hasEnded);
  }

  /** Make presses in ``element`` leave the focus in the field, because an on-screen keyboard closes without it. */
  keepFocusOver(element) {
    element.addEventListener("mousedown", (event) => {
      const isSelectable = event.target.closest("textarea, .text");
      if (document.activeElement === this.text && !isSelectable) event.preventDefault();
    });
  }

  draw() {
    const { isReadOnly } = this.chat;
    this.text.disabled = isReadOnly;
    this.sendButton.disabled = isReadOnly;
    this.files.button.disabled = isReadOnly;
    this.text.placeholder = isReadOnly ? "This account was closed" : "Write a message";
  }

  /** Begin a "reply" to a message, or its "edit". */
  async compose(kind, message) {
    if (this.hasChangedEdit && !(await confirmAction("Discard your edit?", { note: "Its changes have not been saved.", action: "Discard" }))) return;
    if (this.isEditing) this.cancelSubject();
    this.subject.show(kind, message);
    if (kind === "edit") this.text.value = writtenTextOf(message);
    else saveReplyTarget(this.chat, message.seq);
    this.subject.reload(); // it may have been deleted during the question
    this.inputChanged();
    this.text.focus();
  }

  /** End an edit and return to the draft, or make the draft an ordinary message. */
  cancelSubject() {
    if (this.isEditing) this.text.value = this.draft;
    else saveReplyTarget(this.chat, null);
    this.subject.show(null, null);
    this.showReplyTarget();
    this.files.warn("");
    this.inputChanged();
  }

  /** The chat is lost. Leave all that was typed in the text of its draft, where it can be copied. */
  async abandon() {
    this.abandonSubject();
    for (const upload of this.files.uploads.filter(({ state }) => state.isTyped)) await this.files.remove(upload);
    for (const upload of this.files.take()) upload.release();
  }

  /** End a reply or an edit that has become impossible. A changed text is added to the draft. */
  abandonSubject() {
    const changed = this.hasChangedEdit ? this.text.value : "";
    saveReplyTarget(this.chat, null);
    this.cancelSubject();
    this.restoreText(changed);
  }

  /** The session ends. A changed edit waits for the next one as a draft, unless the user has discarded the drafts. */
  stop() {
    if (this.hasChangedEdit && isMarkedUnstored(this.chat)) this.abandonSubject();
  }

  abandonEdit() {
    if (!this.hasChangedEdit) return this.cancelSubject();
    this.abandonSubject();
    this.files.warn("The message that you were editing was deleted. Your text is now a draft.");
  }

  /** Show which message the stored draft replies to. */
  showReplyTarget() {
    const seq = replyTargetOf(this.chat);
    if (seq === (this.subject.message?.seq ?? null)) return;
    if (seq) this.subject.show("reply", { seq });
    else this.subject.show(null, null);
    this.subject.reload();
  }

  attach(files) {
    if (this.chat.isReadOnly) this.files.warn("This account was closed, and cannot receive files.");
    else if (this.isEditing) this.files.warn("An edit cannot add files. Finish or cancel it, and attach them to a new message.");
    else this.files.add(files);
    this.text.focus();
  }

  attachText() {
    const isAttached = this.files.add([new File([this.text.value], TEXT_FILE_NAME)], { isTyped: true });
    if (isAttached) this.text.value = "";
    this.inputChanged();
    this.text.focus();
  }

  /** Put a text back, before what was typed since. */
  restoreText(text) {
    this.text.value = [text, this.text.value].filter(Boolean).join("\n");
    this.inputChanged();
  }

  /** Turn a message with files from the outbox into the draft again. */
  takeBack(unsent) {
    if (this.isEditing) return this.files.warn("Finish or cancel your edit first.");
    const { chats, list } = this.chat;
    const { text, files, about } = unsent.message;
    const quoted = list.timeline.items.find((item) => item.seq === about && !item.deleted);
    chats.outbox.withdraw(unsent);
    if (quoted) this.compose("reply", quoted);
    this.files.adopt(files);
    for (const upload of files) upload.takeOver();
    this.restoreText(text);
    this.text.focus();
  }

  reportTyping() {
    if (!this.text.value || Date.now() - this.typedAt < TYPING_MS) return;
    this.typedAt = Date.now();
    this.chat.request("PUT", "/typing", { timeout_ms: 0 }).catch(() => {});
  }

  send() {
    const { chat, subject, isEditing } = this;
    if (isEditing && !this.hasChangedEdit) return this.cancelSubject();
    const typed = tidy(this.text.value);
    const text = isEditing && !typed ? defaultTextOf(subject.message) : typed;
    const hasFiles = !isEditing && this.files.uploads.length > 0;
    if (!text && !hasFiles) return;
    if (!this.offer.hidden) return this.files.warn("Nothing was sent. Shorten the text, or attach it as a file."); // the browser's own complaint would cover the offer
    if (!this.text.reportValidity() || (hasFiles && !this.files.reportValidity())) return;

    const message = subject.kind ? { text, kind: subject.kind, about: subject.message.seq } : { text };
    this.text.value = "";
    this.typedAt = 0;
    this.cancelSubject();
    this.completion.update();

    if (hasFiles) message.files = this.files.take();
    chat.chats.outbox.add(chat.id, message);
    if (!isEditing) chat.list.showEnd();
  }

  key(event) {
    if (this.completion.key(event)) return;
    const addsLine = event.shiftKey || matchMedia("(pointer: coarse)").matches; // on-screen keyboards have no Shift+Enter
    const hasModifier = event.altKey || event.ctrlKey || event.metaKey || event.shiftKey;
    if (event.key === "Enter" && !addsLine) this.send();
    else if (event.key === "Escape" && this.subject.kind) this.cancelSubject();
    else if (event.key === "ArrowUp" && !hasModifier && !this.text.value && !this.subject.kind) this.editLast();
    else return;
    event.preventDefault();
  }

  /** Edit the user's last message, unless a later one may be missing from the list. */
  editLast() {
    const { chats, list } = this.chat;
    const { changes, others } = list.pending.arrange();
    if (list.timeline.hasNewer || list.timeline.jump || changes.size || others.length) return;
    const last = list.timeline.items.findLast((item) => isOwn(item, chats.me) && isText(item) && !item.deleted);
    if (last) this.compose("edit", last);
  }

  /** Take over what another tab has typed, attached or sent. A text that exists only here is kept. */
  followDraft() {
    this.files.followDraft();
    if (!this.isEditing && this.isStored) this.showReplyTarget();
    const stored = draftOf(this.chat);
    if (stored === this.draft || !this.isStored) return;
    this.draft = stored;
    if (this.isEditing) return;
    this.text.value = stored;
    this.inputChanged();
  }

  inputChanged() {
    const { element, text } = this;
    const hasEnded = this.chat.chats.stream.ended.signal.aborted; // a logout has discarded the drafts, and takes a while
    if (!this.isEditing && !hasEnded && text.value !== this.draft) {
      this.draft = text.value;
      this.isStored = saveDraft(this.chat, this.draft);
    }
    this.reportUnstored();

    this.counter.update();
    if (!this.offer.hidden && !text.validationMessage) this.files.warn(""); // it is short enough now
    this.offer.hidden = this.isEditing || !text.validationMessage;
    this.files.list.hidden = this.isEditing;
    text.dir = directionOf(text.value);

    // Measuring must not enlarge the list, which would scroll it. ``offsetHeight`` may be rounded down.
    element.style.minHeight = `${element.offsetHeight + 1}px`;
    text.style.height = "auto";
    const borders = text.offsetHeight - text.clientHeight; // height includes borders, scrollHeight does not
    text.style.height = `${text.scrollHeight + borders}px`; // the style sheet sets the maximum
    element.style.minHeight = "";
    this.chat.list.followScrolling(); // a form that shrinks scrolls the list, and may grow again before the scroll event
  }
}
