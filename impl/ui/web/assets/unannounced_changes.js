// Finds the changes to a chat that no event reports: erased texts, new display names and closed accounts.
//
// An erasure covers all that a user has written, oldest first, so one entry of each author reveals it.

const MAX_SPAN = 250; // samples that are this close share a request

export async function checkForChanges(chat) {
  const log = chat.shownLog;
  const authors = [...log.entries.values()].map((entry) => entry.author);
  for (const [first, last] of spansOf(oldestOfEachAuthor(log.erasableEntries()))) {
    if (!(await applyErasures(chat, log, first, last))) continue;
    await rereadAll(chat);
    break;
  }
  await chat.chats.names.reload([chat.other, ...authors].filter(Boolean));
}

function oldestOfEachAuthor(entries) {
  const newestFirst = entries.sort((a, b) => b.seq - a.seq);
  return [...new Map(newestFirst.map(({ author, seq }) => [author, seq])).values()];
}

/** Group sequence numbers into ranges ``[first, last]`` that each fit into one page. */
function spansOf(numbers) {
  const spans = [];
  for (const seq of numbers.sort((a, b) => a - b)) {
    if (seq - spans.at(-1)?.[0] < MAX_SPAN) spans.at(-1)[1] = seq;
    else spans.push([seq, seq]);
  }
  return spans;
}

/** Reread a range of entries. Return whether any of their texts was erased. */
async function applyErasures(chat, log, first, last) {
  let found = false;
  for await (const items of chat.pagesBetween(first, last)) found = log.applyErasures(items) || found;
  return found;
}

async function rereadAll(chat) {
  try {
    for (const log of [chat.log, chat.history].filter(Boolean)) {
      for (const [first, last] of spansOf(log.erasableEntries().map(({ seq }) => seq))) await applyErasures(chat, log, first, last);
    }
  } finally {
    chat.redraw();
  }
}
