// Suggests members, and everyone, while the user types "@" and the start of a name.

import { h, isolate } from "../widgets/dom.js";

const MAX_SUGGESTIONS = 6;
const EVERYONE = { username: "all", name: "Everyone in this chat" };
const BEFORE_CARET = /(?<![a-z0-9._@/-])@([\p{L}\p{M}\p{N}._-]*)$/iu;
const AFTER_CARET = /^[a-z0-9._-]*[a-z0-9] ?|^ ?/i; // the rest of the name, which a suggestion replaces too

export class MentionCompletion {
  /** ``changed`` is called after a suggestion has been inserted into ``field``. */
  constructor(field, chat, changed) {
    this.field = field;
    this.chat = chat;
    this.changed = changed;
    this.users = []; // the suggestions
    this.element = h("ul", { id: "suggestions", role: "listbox", "aria-label": "Members to mention", hidden: true });
    field.setAttribute("aria-autocomplete", "list");
    field.setAttribute("aria-controls", this.element.id);
    for (const name of ["input", "click", "keyup", "focus", "blur"]) field.addEventListener(name, () => this.update());
  }

  /** Suggest names for the word at the caret. */
  update() {
    const { field } = this;
    const typed = document.activeElement === field ? BEFORE_CARET.exec(field.value.slice(0, field.selectionStart))?.[1] : undefined;
    if (typed !== this.typed) [this.typed, this.at, this.isDismissed] = [typed, 0, false];
    const users = typed === undefined || this.isDismissed ? [] : this.matching(typed);
    if (users.length !== this.users.length || users.some((user, at) => user !== this.users[at])) {
      [this.users, this.at] = [users, 0];
      this.element.replaceChildren(...users.map((user, at) => this.option(user, at)));
    }
    this.element.hidden = !users.length;
    [...this.element.children].forEach((option, at) => option.setAttribute("aria-selected", at === this.at));
    field.setAttribute("aria-activedescendant", users.length ? `suggestion-${this.at}` : "");
  }

  /** ``EVERYONE`` comes last, and not before the members have loaded, so that a hasty Enter picks a person. */
  matching(typed) {
    const members = this.chat.members.matching(typed);
    const mayAddressAll = !this.chat.other && this.chat.members.has(this.chat.chats.me.username);
    if (!mayAddressAll || !EVERYONE.username.startsWith(typed.toLowerCase())) return members.slice(0, MAX_SUGGESTIONS);
    return [...members.slice(0, MAX_SUGGESTIONS - 1), EVERYONE];
  }

  option(user, at) {
    return h("li", { id: `suggestion-${at}`, role: "option", onclick: () => this.insert(user) }, h("b", null, `@${user.username}`), " ", isolate(user.name ?? ""));
  }

  insert({ username }) {
    const { value, selectionStart: caret } = this.field;
    this.field.setRangeText(`${username} `, caret - this.typed.length, caret + AFTER_CARET.exec(value.slice(caret))[0].length, "end");
    this.update();
    this.changed();
  }

  /** Handle a key if it is meant for the list, and return whether it was. */
  key(event) {
    const user = this.users[this.at];
    if (!user || event.shiftKey || event.altKey) return false;
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (step) this.at = (this.at + step + this.users.length) % this.users.length;
    else if (event.key === "Escape") this.isDismissed = true;
    else if (event.key === "Tab" || (event.key === "Enter" && user.username !== this.typed)) this.insert(user);
    else return false; // also Enter after a complete name, which sends the message
    event.preventDefault();
    this.update();
    return true;
  }
}
