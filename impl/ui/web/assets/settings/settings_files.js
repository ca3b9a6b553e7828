// The part of the administration page that shows the space that files use, and frees it.

import { formatDay, formatSize, formatTime, h, isolate, plural } from "../widgets/dom.js";
import { actionButton, confirmAction, field, formDialog, showPanel } from "../widgets/forms.js";
import { PagedList, listRow } from "../widgets/paged_list.js";
import { ifLate } from "../widgets/tasks.js";

const PAGE = 100; // also the most that one request removes
const DAY_MS = 86_400_000;
const PATIENT = { timeout_ms: 60_000 }; // waits out rate limits
const CONSEQUENCE = "Messages keep their text and the names of their files. This cannot be undone.";

export async function filesSection(context) {
  const section = (...children) => h("div", { className: "file-usage" }, h("h3", null, "Files"), ...children);
  let usage;
  try {
    usage = await context.cluster.request("GET", "/v1/files/usage", { timeout_ms: 1000 });
  } catch (error) {
    return section(h("p", { className: "note" }, error.message)); // the rest of the page still works
  }

  const { files, used_bytes: used, quota_bytes: quota, effective_quota_bytes: effective, max_file_bytes: max } = usage;
  const reduction = effective < quota ? ` Low disk space has reduced the quota from ${formatSize(quota)}.` : "";
  const share = quota ? `${formatSize(used)} of ${formatSize(effective)}` : formatSize(used);
  const limit = quota ? `A file can have up to ${formatSize(max)}.` : "New files are turned off.";
  return section(
    effective > 0 && h("progress", { max: effective, value: used, "aria-label": "Space used" }),
    h("p", { className: "note" }, `${share} used by ${plural(files, "file")}. ${limit}${reduction}`),
    files > 0 && h("div", null, h("button", { onclick: () => removeOld(context) }, "Remove old files"), actionButton("List files", () => showFiles(context))),
  );
}

function readPage(cluster, after, signal) {
  return cluster.request("GET", `/v1/files?limit=${PAGE}${after ? `&after=${after}` : ""}`, { ...PATIENT, signal });
}

async function remove({ chats, cluster }, files, task) {
  await cluster.request("DELETE", `/v1/files?ids=${files.map((file) => file.file_id).join(",")}`, { ...PATIENT, task });
  for (const file of files) {
    chats.previews.dropFile(file.file_id);
    chats.chats.get(file.chat_id)?.list.files.cards.get(file.file_id)?.markRemoved();
  }
}

/** Yield the files from before a time, in pages. */
async function* filesBefore(cluster, time_ms, signal) {
  let after = null;
  do {
    const { items, next } = await readPage(cluster, after, signal);
    yield items.filter((file) => Date.parse(file.created_at) < time_ms);
    after = next;
  } while (after);
}

/** Whether no file from before a time ``matches``. */
async function isGone(cluster, time_ms, matches = () => true) {
  for await (const files of filesBefore(cluster, time_ms)) if (files.some(matches)) return false;
  return true;
}

/** Ask for an age, and return ``{before_ms, count, bytes}`` for the older files, or null if the user cancels. */
async function chooseOld(cluster) {
  const days = h("input", { type: "number", min: 0, value: 90, required: true });
  let old;
  const submit = async ({ signal }) => {
    old = { before_ms: Date.now() - days.value * DAY_MS, count: 0, bytes: 0 };
    for await (const files of filesBefore(cluster, old.before_ms, signal)) {
      old.count += files.length;
      old.bytes += files.reduce((sum, file) => sum + file.size, 0);
    }
    if (!old.count) throw new Error("No file is that old. Enter fewer days.");
  };
  return (await formDialog("Remove old files", { action: "Continue", submit }, field("Older than this many days", days))) ? old : null;
}

async function removeOld(context) {
  const old = await chooseOld(context.cluster);
  if (!old) return;

  const submit = async (task) => {
    task.progress = "Some of the files may have been removed.";
    for await (const files of filesBefore(context.cluster, old.before_ms, task.signal)) {
      if (files.length) await remove(context, files, task);
    }
  };
  const isDone = () => isGone(context.cluster, old.before_ms);
  const files = plural(old.count, "file");
  const done = ifLate(() => context.reload(`Removed ${files}.`));
  const areRemoved = await confirmAction(`Remove ${files}?`, { note: `This frees ${formatSize(old.bytes)}. ${CONSEQUENCE}`, action: "Remove", submit, isDone, done });
  await context.reload(areRemoved ? `Removed ${files}.` : "");
}

function showFiles(context) {
  const { chats, cluster, reload } = context;

  async function read(after, signal) {
    const { items, next } = await readPage(cluster, after, signal);
    await chats.names.load(items.map((file) => file.author));
    return { rows: items.map(rowOf), next };
  }

  function rowOf(file) {
    const created = new Date(file.created_at);
    const chat = chats.chats.get(file.chat_id);
    const title = `${formatSize(file.size)} from ${chats.nameOf(file.author)}`;
    const details = [`${formatDay(created)}, ${formatTime(created)}`, chat && isolate(chat.name), !file.seq && "unsent"];
    const onclick = async () => {
      const submit = (task) => remove(context, [file], task);
      const isDone = () => isGone(cluster, Infinity, ({ file_id }) => file_id === file.file_id);
      if (!(await confirmAction(`Remove ${title}?`, { note: CONSEQUENCE, action: "Remove", submit, isDone, done: ifLate(() => list.refresh()) }))) return;
      list.status.focus({ preventScroll: true }); // the button is about to disappear
      await list.refresh();
    };
    return listRow(title, details.filter(Boolean).join(" · "), h("button", { className: "plain danger", "aria-label": `Remove ${title}`, onclick }, "Remove"));
  }

  const list = new PagedList(read, { empty: "No files are stored." });
  const note = h("p", { className: "note" }, "Oldest first. Only a chat's members see the names and contents of its files.");
  showPanel("Stored files", { onclose: () => reload("") }, note, list.element);
  return list.reload();
}
