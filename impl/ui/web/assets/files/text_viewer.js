// Shows an attached text in a dialog. It stays plain text, whatever markup it holds.

import { formatSize, h } from "../widgets/dom.js";
import { fetchFile } from "./download.js";
import { actionButton, showPanel } from "../widgets/forms.js";

const PART_BYTES = 128 * 1024; // of a longer text, this much of each end is shown; a log's error is usually last
const TERMINAL_CODES = /\x1b\[[0-?]*[ -/]*[@-~]?|\x1b\(.|[\x01-\x08\x0b\x0c\x0e-\x1f\x7f]/g; // such as the colors of a build log

export const plainText = (text) => text.replace(TERMINAL_CODES, "").replace(/\r+\n?/g, "\n");

/** Open the file of a ``FileCard``, and return the dialog. */
export function showText(card, onclose) {
  const status = h("p", { className: "note", role: "status" }, "Loading …");
  const stage = h("div", { className: "stage reader", tabIndex: 0, role: "group", "aria-label": "Text" }, status);
  const toEnd = actionButton("Go to the end", () => (stage.scrollTop = stage.scrollHeight));
  const actions = h("div", { className: "actions" }, toEnd, actionButton("Download", () => card.download()));
  const dialog = showPanel(card.name, { className: "viewer", onclose }, stage, actions);
  stage.focus(); // for the keys that scroll

  const closed = new AbortController();
  dialog.addEventListener("close", () => closed.abort());
  const fail = (error) => {
    if (error.status === 401) throw error; // leads to the login form
    if (error.kind === "file-removed") card.markRemoved();
    status.textContent = error.message;
  };
  loadParts(card, closed.signal).then((parts) => stage.replaceChildren(...parts), fail);
  return dialog;
}

async function loadParts({ cluster, path, file: { size } }, signal) {
  const load = async (start, bytes) => {
    const blob = await fetchFile(cluster, path, bytes, { start, signal, isUrgent: true });
    return h("pre", { dir: "ltr" }, plainText(await blob.text()));
  };
  const omitted = size - 2 * PART_BYTES;
  if (omitted <= 0) return [await load(0, size)];

  const [first, last] = await Promise.all([load(0, PART_BYTES), load(size - PART_BYTES, PART_BYTES)]);
  const note = (text) => h("p", { className: "note" }, text);
  return [note("Only the start and the end are shown. Download the file to read all of it."), first, note(`… ${formatSize(omitted)} left out …`), last];
}
