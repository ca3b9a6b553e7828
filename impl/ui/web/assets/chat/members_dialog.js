// The dialog that lists and manages a chat's members, invitations and bans. The server enforces permissions.

import { coalesced } from "../cluster/cluster.js";
import { personRow, pickPeople } from "../navigation/directories.js";
import { h, isolate, reuseIfEqual } from "../widgets/dom.js";
import { actionButton, confirmAction, showPanel } from "../widgets/forms.js";
import { PagedList } from "../widgets/paged_list.js";
import { joinLinkButton } from "../settings/settings_administration.js";
import { runTask } from "../widgets/tasks.js";
import { shareLink } from "./share_link.js";
import { listChange } from "./user_lists.js";

const WEBHOOKS_END = "Any webhooks that they created for this chat end for good.";
const INVITATIONS_END = "Any pending invitations that they sent end.";
const LINKS_END = "Existing join links will no longer lead to this chat.";
const PAGE = 100;
const RANKS = { member: 0, moderator: 1, owner: 2 };

/** Return a user's role from the response to ``GET .../roles``. */
function roleIn({ owner, moderators }, id) {
  return id === owner ? "owner" : moderators.includes(id) ? "moderator" : "member";
}

/** Whether a user may delete a message or reaction of ``author``. ``roles`` is null until they are loaded. */
export function canDelete(roles, id, author) {
  if (id === author) return true;
  return roles !== null && RANKS[roleIn(roles, id)] > RANKS[roleIn(roles, author)];
}

/** Whether a user is the owner or a moderator. */
export function canModerate(roles, id) {
  return RANKS[roleIn(roles, id)] > 0;
}

export function showMembers(chat) {
  chat.membersDialog = new MembersDialog(chat);
  return chat.membersDialog.reload();
}

export function copyLink(chat) {
  const note = chat.item.private ? "Only people who are invited can use it." : "Others can use it to join.";
  return shareLink(`#${chat.id}`, note);
}

class MembersDialog {
  constructor(chat) {
    this.chat = chat;
    this.chats = chat.chats;
    this.name = isolate(chat.name);
    this.rows = new Map(); // an unchanged row keeps its focus, and its open list of roles
    this.changingRoles = new Map(); // the role that is pending, by user id
    this.closed = new AbortController();
    this.reload = coalesced(() => this.read());
    this.members = this.listOf("/members", (id) => this.memberRow(id), "");
    this.invited = this.listOf("/invitations", (id) => this.invitedRow(id), "No invitations are pending.");
    this.bans = this.listOf("/bans", (id) => this.banRow(id), "Nobody is banned.");
    const banSomeone = actionButton("Ban someone", () => this.pickToBan(), { className: "plain danger" });
    this.banSection = h("section", { "aria-label": "Banned", hidden: true }, h("header", null, h("h3", null, "Banned"), banSomeone), this.bans.element);
    this.dialog = showPanel(
      `Members of ${this.name}`,
      { onclose: () => this.closed.abort() },
      h("p", { className: "note" }, chat.item.private ? "This chat is private. Only people who are invited can join." : "This chat is open. Anyone can find and join it."),
      h("div", { className: "actions" }, actionButton("Invite", () => this.pickToInvite(), { className: null }), actionButton("Copy link", () => copyLink(chat)), joinLinkButton(this.chats)),
      this.members.element,
      h("section", { "aria-label": "Invited" }, h("header", null, h("h3", null, "Invited")), this.invited.element),
      this.banSection,
    );
  }

  listOf(path, rowOf, empty) {
    const read = async (after, signal) => {
      const { items, next } = await this.chat.request("GET", `${path}?limit=${PAGE}&after=${after ?? 0}`, { signal });
      await this.chats.names.load(items);
      return { rows: items.map((id) => reuseIfEqual(this.rows, `${path} ${id} ${roleIn(this.roles, id)}`, rowOf(id))), next };
    };
    return new PagedList(read, { empty });
  }

  async read() {
    if (!this.roles) this.members.show("Loading …");
    this.roles = await this.chat.request("GET", "/roles", { timeout_ms: Infinity, signal: this.closed.signal });
    this.chat.roles = this.roles; // an owner may be replaced without a message
    this.myRank = RANKS[roleIn(this.roles, this.chats.me.user_id)];
    this.banSection.hidden = !this.myRank;
    await Promise.all([this.members.refresh(), this.invited.refresh(), this.myRank && this.bans.refresh()]);
  }

  /** Called when a message has changed the members, roles, invitations or bans. */
  reloadIfOpen() {
    if (this.dialog.isConnected) this.reload();
  }

  /** Wait for the outcome of a change and return it, and show the lists as they are afterward. */
  async reloadAfter(change) {
    const isDone = await change;
    this.rows.clear();
    this.reloadIfOpen();
    return isDone;
  }

  outranks(id) {
    return this.myRank > RANKS[roleIn(this.roles, id)];
  }

  memberRow(id) {
    const [name, role] = [this.chats.nameOf(id), roleIn(this.roles, id)];
    const roleLabel = role !== "member" && h("small", null, role);
    if (id === this.chats.me.user_id) return personRow(this.chats, id, { suffix: " (you)" }, roleLabel);
    const row = personRow(
      this.chats,
      id,
      { suffix: this.chat.othersWho("here").includes(id) && h("span", { className: "online", role: "img", "aria-label": "online" }) },
      this.myRank === RANKS.owner ? this.roleChoice(id, name, role) : roleLabel,
      actionButton("Message", () => this.chats.openDirect(id).then((isOpen) => isOpen && this.dialog.close()), { value: "message", "aria-label": `Message ${name}` }),
      this.outranks(id) && actionButton("Remove", () => this.remove(id, name), { value: "remove", "aria-label": `Remove ${name}` }),
      this.outranks(id) && this.banButton(id, name),
    );
    row.id = `member-${id}`; // keeps the focus when the list is reloaded
    return row;
  }

  roleChoice(id, name, role) {
    const note = "You will become a regular member, and only the new owner can change that.";
    const onchange = async () => {
      if (this.changingRoles.has(id)) return void (select.value = this.changingRoles.get(id)); // its retry could undo this choice
      const chosen = select.value;
      this.changingRoles.set(id, chosen);
      const steps = {
        submit: (task) => this.chat.request("PUT", `/members/${id}/role`, { body: { role: chosen }, task }),
        isDone: async () => roleIn(await this.chat.request("GET", "/roles"), id) === chosen,
      };
      const change = chosen === "owner" ? confirmAction(`Transfer ${this.name} to ${name}?`, { note, action: "Transfer", ...steps }) : runTask(`Make ${name} a ${chosen}`, steps);
      const isDone = await this.reloadAfter(change);
      this.changingRoles.delete(id);
      if (!isDone) select.value = role;
    };
    const options = Object.keys(RANKS).map((one) => h("option", { selected: one === role }, one));
    const select = h("select", { "aria-label": `Role of ${name}`, onchange }, options);
    return select;
  }

  remove(id, name) {
    const wayBack = this.chat.item.private ? `They will need a new invitation to return. ${LINKS_END}` : "The chat is open, so they can join again. A ban would keep them out.";
    const note = `${wayBack} ${INVITATIONS_END} ${WEBHOOKS_END}`;
    return this.reloadAfter(confirmAction(`Remove ${name} from ${this.name}?`, { note, action: "Remove", ...listChange(this.chat, "DELETE", "members", id) }));
  }

  banButton(id, name, done) {
    const effects = ["They lose access, and can neither join nor be invited until the ban is lifted.", this.chat.item.private && LINKS_END, INVITATIONS_END, WEBHOOKS_END];
    const note = effects.filter(Boolean).join(" ");
    const options = { note, action: "Ban", ...listChange(this.chat, "PUT", "bans", id), done };
    const ask = () => this.reloadAfter(confirmAction(`Ban ${name} from ${this.name}?`, options));
    return actionButton("Ban", ask, { className: "plain danger", value: "ban", "aria-label": `Ban ${name}` });
  }

  invitedRow(id) {
    const name = this.chats.nameOf(id);
    const title = `Revoke the invitation of ${name}`;
    const revoke = () => this.reloadAfter(runTask(title, listChange(this.chat, "DELETE", "invitations", id)));
    return personRow(this.chats, id, {}, this.outranks(id) && actionButton("Revoke", revoke, { "aria-label": title }));
  }

  banRow(id) {
    const name = this.chats.nameOf(id);
    const title = `Lift ban on ${name}`;
    const lift = () => this.reloadAfter(runTask(title, listChange(this.chat, "DELETE", "bans", id)));
    return personRow(this.chats, id, {}, actionButton("Lift ban", lift, { "aria-label": title }));
  }

  pickToBan() {
    const picker = pickPeople(this.chats, `Ban from ${this.name}`, (id, name) => this.outranks(id) && this.banButton(id, name, () => picker.close()));
  }

  async pickToInvite() {
    const states = new Map(); // of the people who cannot be invited, by id
    for (const [list, state] of [["members", "member"], ["invitations", "invited"], ["bans", "banned"]]) {
      for (const id of await this.chats.stream.readAll(`/v1/chats/${this.chat.id}/${list}`)) states.set(id, state);
    }
    pickPeople(this.chats, `Invite to ${this.name}`, (id, name) => {
      const state = () => h("small", { role: "status", tabIndex: -1 }, states.get(id));
      const invite = async () => {
        if (!(await this.reloadAfter(runTask(`Invite ${name}`, listChange(this.chat, "PUT", "invitations", id))))) return;
        states.set(id, "invited");
        const [label, hadFocus] = [state(), document.activeElement === button];
        button.replaceWith(label);
        if (hadFocus) label.focus(); // Tab continues with the next person
      };
      const button = actionButton("Invite", invite, { "aria-label": `Invite ${name}` });
      return states.has(id) ? state() : button;
    });
  }
}
