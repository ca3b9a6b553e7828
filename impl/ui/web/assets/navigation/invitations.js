// The user's pending invitations, kept current by the event stream.

import { RequestRejected, coalesced } from "../cluster/cluster.js";
import { withdrawInvitationsExcept } from "../notifications/notification_display.js";
import { h, isolate, reuseIfEqual, setChildren } from "../widgets/dom.js";
import { actionButton, confirmAction } from "../widgets/forms.js";
import { runTask } from "../widgets/tasks.js";
import { privateMark } from "../widgets/icons.js";
import { listRow } from "../widgets/paged_list.js";

export class Invitations {
  constructor(chats) {
    this.chats = chats;
    this.items = [];
    this.isLoaded = false; // those that are there at first are only counted
    this.rows = new Map(); // by chat id
    this.list = h("ul", { className: "rows", "aria-live": "polite" });
    this.element = h("section", { className: "invitations", "aria-label": "Invitations", hidden: true }, h("h2", null, "Invitations"), this.list);
    this.watched = null; // see ``watch``
    this.refresh = coalesced(() => this.load());
  }

  async load() {
    try {
      const items = await this.chats.stream.readAll("/v1/users/me/invitations");
      await this.chats.names.load(items.map((item) => item.invited_by));
      if (this.isLoaded) this.chats.notifications.receiveInvitations(items, this.items);
      else withdrawInvitationsExcept(items.map((item) => item.chat_id)); // they ended while the app was closed
      this.items = items;
      this.isLoaded = true;
    } catch (error) {
      if (error instanceof RequestRejected) throw error;
    }
    this.draw();
    this.chats.draw();
  }

  /** Return an element that shows the invitation to one chat while there is one. */
  watch(chatId) {
    this.watched = { chatId, element: h("ul", { className: "rows invitations", "aria-live": "polite" }) };
    this.draw();
    return this.watched.element;
  }

  draw() {
    const rows = this.items.map((item) => [item.chat_id, reuseIfEqual(this.rows, item.chat_id, this.rowOf(item))]);
    this.rows = new Map(rows);
    setChildren(this.list, [...this.rows.values()]);
    this.element.hidden = !rows.length;
    this.watched?.element.replaceChildren(...this.items.filter((item) => item.chat_id === this.watched.chatId).map((item) => this.rowOf(item)));
  }

  rowOf(item) {
    const name = isolate(item.name);
    const accept = () => this.chats.join(item.chat_id).finally(this.refresh);
    return listRow(
      [item.private && privateMark(), name],
      `from ${this.chats.nameOf(item.invited_by)}`,
      actionButton("Decline", () => this.decline(item), { "aria-label": `Decline the invitation to ${name}` }),
      actionButton("Accept", accept, { className: null, "aria-label": `Accept the invitation to ${name}` }),
    );
  }

  async decline(item) {
    const { cluster, stream } = this.chats;
    const steps = {
      submit: (task) => cluster.request("DELETE", `/v1/users/me/invitations/${item.chat_id}`, { task }).finally(this.refresh),
      isDone: async () => (await stream.readAll("/v1/users/me/invitations")).every(({ chat_id }) => chat_id !== item.chat_id),
    };
    if (!item.private) return runTask(`Decline the invitation to ${isolate(item.name)}`, steps); // the user can still join
    const note = "The chat is private, so you will need a new invitation to join it.";
    return confirmAction(`Decline the invitation to ${isolate(item.name)}?`, { note, action: "Decline", ...steps });
  }
}
