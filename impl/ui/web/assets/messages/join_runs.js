// Divides the timeline into rows: consecutive joins share one, and every other item has its own.

const MAX_JOINS = 50; // per row, so that a bounded number of items fills the screen

export const isSameDay = (a, b) => new Date(a.sent_at).toDateString() === new Date(b.sent_at).toDateString();

const continuesRun = (before, item) => item.kind === "join" && before.kind === "join" && isSameDay(before, item);

// A long run is cut at fixed sequence numbers, so that its rows stay the same while more of it is loaded.
const isSameBlock = (before, item) => Math.floor(before.seq / MAX_JOINS) === Math.floor(item.seq / MAX_JOINS);

/** Return the items of each row. */
export function mergeJoins(items) {
  return runsOf(items, continuesRun).flatMap((run) => (run.length > MAX_JOINS ? runsOf(run, isSameBlock) : [run]));
}

function runsOf(items, belongTogether) {
  const runs = [];
  items.forEach((item, at) => {
    if (at > 0 && belongTogether(items[at - 1], item)) runs.at(-1).push(item);
    else runs.push([item]);
  });
  return runs;
}
