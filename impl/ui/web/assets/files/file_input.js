// Takes the files that are pasted or dropped anywhere on the page.

import { showToast } from "../widgets/dom.js";

const FOLDER = "A folder cannot be attached. Attach its files, or compress it first.";
const NO_CHAT = "To attach files, open a chat and close any dialog.";

/** ``openComposer`` returns the composer of the open chat, if there is one. */
export function acceptFiles(openComposer) {
  const target = () => (document.querySelector("dialog[open]") ? null : openComposer());
  const highlight = (isOn) => document.body.classList.toggle("is-dropping", isOn);

  function attach(transfer) {
    const composer = target();
    if (!composer) return showToast(NO_CHAT);
    const items = [...transfer.items].filter(({ kind }) => kind === "file");
    const files = items.filter((item) => !item.webkitGetAsEntry()?.isDirectory);
    composer.attach(files.map((item) => item.getAsFile()).filter(Boolean));
    if (files.length < items.length) showToast(FOLDER);
  }

  /** Keep the browser from opening what is dropped, and return whether it has files. Fields still take dropped text. */
  function intercept(event) {
    const hasFiles = event.dataTransfer.types.includes("Files");
    if (hasFiles || !event.target.matches?.(":read-write")) event.preventDefault();
    return hasFiles;
  }

  addEventListener("dragover", (event) => {
    const hasFiles = intercept(event);
    highlight(hasFiles && Boolean(target()));
  });
  addEventListener("dragleave", (event) => event.relatedTarget || highlight(false));
  addEventListener("drop", (event) => {
    highlight(false);
    if (intercept(event)) attach(event.dataTransfer);
  });
  addEventListener("dragstart", (event) => event.target.matches?.("img") && event.preventDefault()); // a slipped click must not attach a preview
  addEventListener("paste", (event) => {
    const { clipboardData } = event;
    if (isTextPaste(clipboardData.getData("text/plain"), [...clipboardData.files])) return;
    event.preventDefault();
    attach(clipboardData);
  });
}

/** Spreadsheets add a picture to the text that is copied, and file managers add the name or URL to a file. */
export function isTextPaste(text, files) {
  if (!files.length) return true;
  const [{ name, type }] = files;
  if (!text.trim() || files.length > 1 || !type.startsWith("image/")) return false;
  const namesFile = text.startsWith("file://") || text.trim().split(/[/\\]/).at(-1) === name;
  return !namesFile;
}
