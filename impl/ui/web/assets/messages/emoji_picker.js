// The dialog for choosing a reaction. An emoji that it does not list can be typed or pasted into its search field.

import { EMOJI } from "../emoji_table.js";
import { h, showModal } from "../widgets/dom.js";

const EMOJI_STYLE = "\ufe0f"; // selects the colored form of a character that is text by default
const SKIN_TONES = { Default: "", Light: "🏻", "Medium-light": "🏼", Medium: "🏽", "Medium-dark": "🏾", Dark: "🏿" };
const TONE_KEY = "telegraft.skinTone";

let oneEmoji; // a large pattern, so it is compiled once, and not before the picker opens

/** Return the standard spelling of an emoji, so that equal reactions are counted together; null for any other text. */
function asEmoji(text) {
  oneEmoji ??= new RegExp("^\\p{RGI_Emoji}$", "v");
  return [text, text + EMOJI_STYLE, text.replaceAll(EMOJI_STYLE, "")].find((one) => oneEmoji.test(one)) ?? null;
}

/** Return an emoji with a skin tone for each of its people, if it has that form. Their joined hands take none. */
function withTone(text, tone) {
  return tone && asEmoji(text.replace(/(?!🤝\u200d)(\p{Emoji_Modifier_Base})\ufe0f?/gu, `$1${tone}`));
}

/** Return [group, [[emoji, names], ...]] for each group, without the emoji that this browser does not know. */
export function groups(tone) {
  const toned = ([text, names]) => [withTone(text, tone) || asEmoji(text), names];
  return Object.entries(EMOJI).map(([group, table]) => [group, Object.entries(table).map(toned).filter(([emoji]) => emoji)]);
}

/** Return the groups with only the emoji that a query finds. One that has the query as a name comes before them. */
export function matching(known, query) {
  const words = wordsOf(query);
  const hasWords = ([, names]) => words.every((word) => names.flatMap(wordsOf).some((own) => own.startsWith(word)));
  const isNamed = ([, names]) => names.some((name) => wordsOf(name).join() === words.join());
  const found = known.map(([group, entries]) => [group, entries.filter(hasWords)]);
  const named = found.flatMap(([, entries]) => entries.filter(isNamed));
  return [["Best match", named], ...found.map(([group, entries]) => [group, entries.filter((entry) => !named.includes(entry))])];
}

/** Split a name or a query into words. The hyphen of "-1" is no separator. */
function wordsOf(text) {
  return text.toLowerCase().split(/[\s:_()]+|\b-/).filter(Boolean);
}

/** Open the picker, which calls ``picked`` with an emoji unless it is canceled. */
export function pickEmoji(picked) {
  const search = h("input", { type: "search", placeholder: "Search or paste", "aria-label": "Search emoji", oninput: draw });
  const options = Object.entries(SKIN_TONES).map(([label, value]) => h("option", { value, label: `✋${value}`, "aria-label": label, selected: value === localStorage.getItem(TONE_KEY) }));
  const tone = h("select", { "aria-label": "Skin tone", onchange: changeTone }, options);
  const results = h("div", { className: "results", onkeydown: moveFocus });
  let known = groups(tone.value);

  function changeTone() {
    localStorage.setItem(TONE_KEY, tone.value);
    known = groups(tone.value);
    draw();
  }

  function draw() {
    const typed = asEmoji(search.value.trim());
    const found = typed ? [["Your emoji", [[typed, [typed]]]]] : matching(known, search.value);
    const button = ([emoji, [name]], at) => h("button", { type: "button", title: name, "aria-label": name, tabIndex: at ? -1 : 0, onclick: () => (dialog.close(), picked(emoji)) }, emoji);
    const sections = found.filter(([, entries]) => entries.length).map(([group, entries]) => h("section", null, h("h3", null, group), entries.map(button)));
    results.replaceChildren(...(sections.length ? sections : [h("p", { className: "empty", role: "status" }, "No emoji has this name.")]));
    results.scrollTop = 0;
  }

  /** The arrow keys move within a group, and Tab moves between groups. */
  function moveFocus(event) {
    const columns = getComputedStyle(event.target.parentNode).gridTemplateColumns.split(" ").length;
    const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[event.key];
    if (!step) return;
    event.preventDefault();
    const buttons = [...results.querySelectorAll("button")];
    (buttons[buttons.indexOf(event.target) + step] ?? (step < 0 ? search : event.target)).focus();
  }

  function onkeydown(event) {
    if (event.target !== search || !["Enter", "ArrowDown"].includes(event.key)) return;
    event.preventDefault();
    const first = results.querySelector("button");
    if (event.key === "ArrowDown") first?.focus();
    else if (search.value.trim()) first?.click();
  }

  draw();
  const close = h("button", { type: "button", className: "plain", onclick: () => dialog.close() }, "Close");
  const dialog = showModal({ className: "emoji-picker", "aria-label": "Add a reaction" }, h("header", { onkeydown }, search, tone, close), results);
  if (matchMedia("(pointer: coarse)").matches) close.focus(); // the on-screen keyboard would cover the emoji
}
