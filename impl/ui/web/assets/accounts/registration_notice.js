// Reminds administrators that registration is open.

import { coalesced } from "../cluster/cluster.js";
import { h, setChildren, showToast } from "../widgets/dom.js";
import { actionButton } from "../widgets/forms.js";
import { runTask } from "../widgets/tasks.js";
import { isAdministrator, registrationChange } from "../settings/settings_administration.js";

export class RegistrationNotice {
  constructor(chats, signal) {
    this.chats = chats;
    this.signal = signal;
    this.element = h("div", { className: "registration" });
    this.content = [
      h("p", null, "Registration is open to anyone who can reach this page."),
      actionButton("Close registration", () => this.close(), { className: null }),
    ];
    this.refresh = coalesced(() => this.read().catch(() => {})); // the next refresh tries again

    // No event announces a change of registration or of the user's role.
    addEventListener("focus", this.refresh, { signal });
    document.addEventListener("close", ({ target }) => target.matches(".settings") && this.refresh(), { signal, capture: true });
    this.refresh();
  }

  async read() {
    const { open } = await this.chats.cluster.request("GET", "/v1/registration", { timeout_ms: Infinity, signal: this.signal });
    const isShown = open && (await isAdministrator(this.chats));
    setChildren(this.element, isShown ? this.content : []);
  }

  async close() {
    const isDone = await runTask("Close registration", registrationChange(this.chats.cluster, false));
    if (isDone) showToast("Registration is closed. Invite people by link, under People.");
    this.refresh();
  }
}
