// Finds typed words in a text, whatever their case and accents. A node decides which messages match a search; this
// only approximates its rules, to choose the part of a message that a result shows.

const WORD = /[\p{L}\p{N}][\p{L}\p{N}\p{M}]*/gu;
const BASE_LETTERS = new Intl.Collator("en", { sensitivity: "base" }); // also equates letters with strokes, such as ł and l
const LEAD_CHARACTERS = 24; // before the match: about one line of the sidebar

const fold = (text) => text.normalize("NFKD").replace(/\p{M}/gu, "").toLowerCase();

export const contains = (text, part) => fold(text).includes(fold(part));

export const wordsIn = (text) => text.match(WORD) ?? [];

/** Return a text from shortly before its first match of a query, or null if it has none. */
export function fromFirstMatch(text, query) {
  const at = indexOfMatch(text, wordsIn(query).map(fold));
  if (at < 0) return null;
  const before = [...text.slice(0, at)];
  if (before.length <= LEAD_CHARACTERS) return text;
  const lead = before.slice(-LEAD_CHARACTERS).join("").replace(/^\S*\s+/, ""); // begins with a whole word
  return `…${lead}${text.slice(at)}`;
}

function indexOfMatch(text, wanted) {
  const words = [...text.matchAll(WORD)].map(({ 0: written, index }) => ({ written, folded: fold(written), index }));
  const whole = words.find(({ folded }) => wanted.some((one) => BASE_LETTERS.compare(folded, one) === 0));
  if (whole) return whole.index;

  // Some scripts attach particles to a word, or put no spaces between words.
  for (const part of [...wanted, ...wanted.join("").replace(/[a-z0-9]/g, "")]) {
    const word = words.find(({ folded }) => folded.includes(part));
    if (word) return word.index + Math.max(word.written.indexOf(part), 0);
  }
  return -1;
}
