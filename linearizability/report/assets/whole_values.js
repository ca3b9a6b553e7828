// Unpacks the requests and responses that the charts abbreviate. whole_values.py describes the format.

const RUNS_MARK = "\x01", UNORDERED_MARK = "~";
let unpacking = null;

// Resolve to {elements, texts}. texts maps a position to its request and its response, with long lists as runs.
function wholeValues() {
  return (unpacking ??= unpack());
}

async function unpack() {
  const bytes = Uint8Array.from(atob(data.whole.text), (character) => character.charCodeAt(0));
  const text = await new Response(new Blob([bytes]).stream().pipeThrough(new DecompressionStream("deflate"))).text();
  const elements = [], texts = new Map();
  for (const line of text.split("\n").slice(0, -1)) {
    const [position, ...fields] = line.split("\t");
    if (position === "") elements.push(fields[0]); else texts.set(Number(position), fields);
  }
  return { elements, texts };
}

// Return the start and the end of each run of a list in the table of elements.
const runsOf = (list) => [...list.matchAll(/(\d+),(\d+)/g)].map(([, from, until]) => [Number(from), Number(until)]);

const inNaturalOrder = new Intl.Collator("en", { numeric: true }).compare;
const byValue = (one, other) => one - other || inNaturalOrder(one, other); // the difference of other texts is NaN

function listText(list, elements) {
  const items = runsOf(list).flatMap((run) => elements.slice(...run));
  return (list.startsWith(UNORDERED_MARK) ? items.sort(byValue) : items).join(", ");
}

const hasSortedList = (text) => text.includes(RUNS_MARK + UNORDERED_MARK);

// Return a packed text with its lists written out. They are its parts with odd numbers.
function expanded(text, elements) {
  return text.split(RUNS_MARK).map((part, n) => (n % 2 ? listText(part, elements) : part)).join("");
}

// Return the positions of the operations whose whole text contains the lower-case needle.
function wholeMatches({ elements, texts }, needle) {
  const hits = new Uint32Array(elements.length + 1); // running count, so that a run is one subtraction
  elements.forEach((text, n) => { hits[n + 1] = hits[n] + (text.toLowerCase().includes(needle) ? 1 : 0); });
  const partMatches = (part, n) => (n % 2
    ? runsOf(part).some(([from, until]) => hits[until] > hits[from])
    : part.toLowerCase().includes(needle));

  // Only a needle with punctuation can span elements. Writing every list out for it is much slower.
  const matches = /[,[\]]/.test(needle)
    ? (text) => expanded(text, elements).toLowerCase().includes(needle)
    : (text) => text.split(RUNS_MARK).some(partMatches);
  return [...texts].filter(([, fields]) => fields.some(matches)).map(([position]) => position);
}
