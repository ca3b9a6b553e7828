// How the author of a message is shown: colored initials and a name, or a bot's label and its mark.

import { h, isolate } from "../widgets/dom.js";
import { icon } from "../widgets/icons.js";
import { visiblePartOf } from "../accounts/user_names.js";

const COLORS = ["#c23b33", "#b8560f", "#7d5a44", "#3b7d2c", "#0b7a75", "#1273b5", "#27458f", "#5b5bd6", "#8746b8", "#c0357f", "#84264a", "#546577"];
const GRAPHEMES = Intl.Segmenter && new Intl.Segmenter(); // Firefox has it since version 125
const WORD = /[\p{L}\p{N}][^\s._]*/gu;

/** Return the initials of a name's first and last words. A script without capitals has one, because two would join or not fit. */
export function initialsOf(name) {
  const [first, ...others] = (name.match(WORD) ?? [name]).map(initialOf);
  const pair = [first, others.at(-1) ?? ""];
  return pair.every((letter) => /^\p{Lu}/u.test(letter)) ? pair.join("") : first;
}

function initialOf(word) {
  const capitals = word.toUpperCase();
  return GRAPHEMES?.segment(capitals).containing(0)?.segment ?? [...capitals][0] ?? "";
}

/** Return the color of a user, on which white text is legible. Ids share their last bits, so all digits are hashed (FNV-1a). */
export function colorOf(id) {
  const hash = [...id].reduce((sum, digit) => Math.imul(sum ^ digit.charCodeAt(0), 0x01000193) >>> 0, 0x811c9dc5);
  return COLORS[(hash >>> 8) % COLORS.length];
}

/** Return a user's colored initials. The style sheet draws them, so they are not copied with a selection. */
export function avatarOf(chats, id) {
  const initials = initialsOf(chats.names.plainNameOf(id));
  const avatar = h("span", { className: "avatar", "aria-hidden": "true", "data-initials": initials });
  if (initials) avatar.style.backgroundColor = colorOf(id);
  return avatar;
}

export function authorAvatarOf(chats, { author, bot }) {
  return bot ? h("span", { className: "avatar is-bot" }, icon("bot")) : avatarOf(chats, author);
}

export function authorNameOf(chats, { author, bot }) {
  return bot ? isolate(visiblePartOf(bot) || "webhook") : chats.nameOf(author);
}

/** Return the mark of a bot's message, or null. It has a frame and an icon, which the text of a name cannot have. */
export function botMarkOf(chats, { author, bot }) {
  return bot ? h("span", { className: "bot-mark", title: `A webhook of ${chats.nameOf(author)}` }, icon("bot"), "bot") : null;
}
