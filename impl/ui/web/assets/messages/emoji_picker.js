// The dialog for choosing a reaction. An emoji that it does not list can be typed or pasted into its search field.

import { EMOJI } from "../emoji_table.js";
import { h, showModal } from "../widgets/dom.js";

const EMOJI_STYLE = "\ufe0f"; // selects the colored form of a character that is text by default
const SKIN_TONES = { Default: "", Light: "🏻", "Medium-light": "🏼", Medium: "🏽", "Medium-dark": "🏾", Dark: "🏿" };
const TONE_KEY = "telegraft.skinTone";

/** Return the standard spelling of an emoji, so that equal reactions are counted together; null for any other text. */
function asEmoji(text) {
  const emoji = new RegExp("^\\p{RGI_Emoji}$", "v");
  return [text, text + EMOJI_STYLE, text.replaceAll(EMOJI_STYLE, "")].find((one) => emoji.test(one)) ?? null;
}

function flags() {
  const regions = new Intl.DisplayNames("en", { type: "region" });
  const letters = [..."ABCDEFGHIJKLMNOPQRSTUVWXYZ"].map((letter, at) => [letter, String.fromCodePoint(0x1f1e6 + at)]);
  return letters.flatMap(([a, first]) => letters.map(([b, second]) => [first + second, `flag of ${regions.of(a + b)}`]));
}

/** Return [group, [[emoji, name], ...]] for each group. */
function groups(tone) {
  const all = [...Object.entries(EMOJI).map(([group, names]) => [group, Object.entries(names)]), ["Flags", flags()]];
  const toned = ([text, name]) => [asEmoji(text + tone) ?? asEmoji(text), name];
  return all.map(([group, entries]) => [group, entries.map(toned).filter(([emoji]) => emoji)]);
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
    const words = search.value.toLowerCase().split(/[\s:_]+/);
    const matches = ([, name]) => words.every((word) => ` ${name.toLowerCase()}`.includes(` ${word}`));
    const found = typed ? [["Your emoji", [[typed, typed]]]] : known.map(([group, entries]) => [group, entries.filter(matches)]);
    const button = ([emoji, name], at) => h("button", { type: "button", title: name, "aria-label": name, tabIndex: at ? -1 : 0, onclick: () => (dialog.close(), picked(emoji)) }, emoji);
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
