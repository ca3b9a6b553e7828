// Copies the link to a chat or a message.

import { h, showToast } from "../widgets/dom.js";
import { field, showPanel } from "../widgets/forms.js";

/** Put the URL with this fragment on the clipboard. Without access to it, as on plain HTTP, show the URL selected. */
export async function shareLink(fragment, note = "") {
  const url = `${location.origin}/${fragment}`;
  try {
    await navigator.clipboard.writeText(url);
    showToast(`Link copied. ${note}`.trim());
  } catch {
    const input = h("input", { value: url, readOnly: true, onfocus: () => input.select() });
    showPanel("Copy link", {}, field(`Copy this address. ${note}`.trim(), input));
    input.focus();
  }
}
