// Renders a message's text: its Markdown, bare links and mentions. Each block and line takes the direction of its own
// first letter. Mentions, links and code are isolated, so they do not decide it.

import { writtenTextOf } from "./message_kinds.js";
import { h, isolate } from "../widgets/dom.js";
import { authorNameOf, botMarkOf } from "./authors.js";
import { fragmentOf, linkTo } from "../navigation/routes.js";

const TAGS = new Set(["p", "blockquote", "ul", "ol", "li", "em", "strong", "s"]);
const SAFE_URL = /^(https?:\/\/|mailto:)/i;
// A bare URL ends before closing punctuation, but may contain pairs of parentheses.
const BARE_URL = /(\bhttps?:\/\/(?:[^\s<>"()]|\([^\s<>"()]*\))+(?<!['.,;:!?\]]))/;
const SITE = /(?:https?:\/\/(?:www\.)?|\bwww\.)([^\s/?#]+)/i;
const AT_NAME = /@([a-z0-9](?:[a-z0-9._-]*[a-z0-9_])?)/gi; // a node decides whether it is a mention
const IN_WORD = /[\p{Script=Latin}0-9._-]/u; // before the "@" of an email address
const PREVIEW_CHARACTERS = 200;

/** Return the element for a text in a chat. */
export function textOf(chat, text, { names, broadcasts } = chat.markdown.mentionsIn(text)) {
  function node(one, dir) {
    if (typeof one === "string") return one.split(BARE_URL).flatMap((part, at) => (at % 2 ? link(chat, part, "ltr", isolate(part)) : withMentions(part)));
    if (one.tag === "code") return h("code", { dir: "ltr" }, one.children);
    if (one.tag === "pre") return h("pre", { dir: "ltr" }, one.language && h("small", null, one.language), h("code", null, one.children));
    if (one.tag === "a" && SAFE_URL.test(one.href)) return link(chat, one.href, "auto", [...one.children.map(label), isDisguised(one) && ` (${isolate(one.href)})`]);
    const element = h(TAGS.has(one.tag) ? one.tag : "span", { dir, start: one.start }, one.children.flatMap((child) => node(child)));
    if (one.tag === "ol") element.style.paddingInlineStart = `${String((one.start ?? 1) + one.children.length - 1).length + 2}ch`; // fits the last number
    return element;
  }

  /** Render part of a link's label, which has no links of its own. */
  function label(one) {
    return typeof one === "string" ? one : h(TAGS.has(one.tag) || one.tag === "code" ? one.tag : "span", null, one.children.map(label));
  }

  function withMentions(part) {
    const nodes = [];
    let end = 0;
    for (const { 0: { length }, 1: written, index: start } of part.matchAll(AT_NAME)) {
      const name = written.toLowerCase();
      if (!names.includes(name) || IN_WORD.test(part.charAt(start - 1))) continue;
      const isMe = name === chat.chats.me.username || broadcasts.includes(name);
      const className = isMe ? "mention me" : chat.members.has(name) && "mention";
      nodes.push(part.slice(end, start), h("bdi", { className }, part.slice(start, (end = start + length))));
    }
    return [...nodes, part.slice(end)];
  }

  return h("div", { className: "text" }, chat.markdown.get(text).map((block) => node(block, "auto")));
}

function link({ chats }, href, dir, label) {
  const fragment = fragmentOf(href, [location.origin, ...chats.cluster.urls]); // at another node, the user is not logged in
  if (fragment) return h("a", { ...linkTo(chats, fragment), dir, title: href }, label);
  return h("a", { href, dir, title: href, target: "_blank", rel: "noopener noreferrer" }, label);
}

/** Whether a link's label reads like the address of another site. A touch screen has no tooltip to reveal that. */
function isDisguised(anchor) {
  const [shown, real] = [wordsOf(anchor), anchor.href].map((text) => SITE.exec(text)?.[1].toLowerCase());
  return shown !== undefined && shown !== real;
}

function wordsOf(one) {
  return typeof one === "string" ? one : one.children.map(wordsOf).join("");
}

/** Return a node as unstyled text. Markers that carry meaning stay: what is numbered, quoted or struck out. */
function plainTextOf(one) {
  if (typeof one === "string") return one;
  const parts = one.children.map(plainTextOf);
  const content = parts.join("");
  if (one.tag === "ol") return parts.map((item, at) => `${(one.start ?? 1) + at}. ${item}`).join("");
  if (one.tag === "ul") return parts.map((item) => `• ${item}`).join("");
  if (one.tag === "blockquote") return `“${content.trim()}” `;
  if (one.tag === "s") return `~~${content}~~`;
  if (one.language) return `${one.language} ${content} `;
  return ["p", "pre"].includes(one.tag) ? `${content} ` : content;
}

/** Return a message as unstyled text, followed by the names of its files. */
export function unstyledTextOf(chat, message) {
  const text = chat.markdown.get(writtenTextOf(message)).map(plainTextOf).join("").trim();
  const names = (message.files ?? []).map(({ name }) => isolate(name)).join(", ");
  return names ? `${text} 📎 ${names}`.trimStart() : text;
}

/** Return the start of a message, for a quotation or a notification. */
export function startOf(chat, message) {
  return shortened(unstyledTextOf(chat, message));
}

function shortened(text) {
  const characters = [...text];
  return characters.slice(0, PREVIEW_CHARACTERS).join("") + (characters.length > PREVIEW_CHARACTERS ? "…" : "");
}

/** Return the author and the start of a message, for a quotation. */
export function previewOf(chat, message) {
  return [botMarkOf(chat.chats, message), h("b", null, authorNameOf(chat.chats, message), ": "), excerptOf(unstyledTextOf(chat, message))].filter(Boolean);
}

/** Return the element for the start of an unstyled text. */
export function excerptOf(text) {
  const start = shortened(text);
  const dir = directionOf(start);
  const shown = dir === "rtl" ? start.replace(AT_NAME, "\u2066$&\u2069") : start; // keeps "@" left of the name
  return h("span", { dir }, shown);
}

/** Return the ``dir`` of a text that is shown as one string, by its first letter outside a mention. */
export function directionOf(text) {
  const [letter = ""] = /\p{L}/u.exec(text.replace(AT_NAME, "")) ?? [];
  return isolate(letter) === letter ? "ltr" : "rtl";
}
