// Finds the changes to a chat that no event reports: erased texts, new display names and closed accounts.

/** Reread a page of the chat from its first message in view, and the names of the people in it. */
export async function checkForChanges(chat) {
  const log = chat.shownLog;
  if (!log.entries.size) return;
  const { above, inView } = chat.visibleMessages();
  const seq = Number((above ?? inView[0])?.id.slice(1) ?? log.first);
  const items = await chat.readAfter(seq - 1);
  if (log.applyErasures(items)) await rereadAll(chat); // an erasure covers all of a user's texts
  await chat.chats.names.reload([chat.other, ...items.map((item) => item.author)].filter(Boolean));
}

async function rereadAll(chat) {
  chat.redraw();
  for (const log of [chat.log, chat.history].filter(Boolean)) {
    for await (const items of chat.pagesBetween(log.first, log.last)) log.applyErasures(items);
  }
  chat.redraw();
}
