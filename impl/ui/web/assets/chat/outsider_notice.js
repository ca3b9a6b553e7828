// Tells an author that the people whom a message mentions are not in its chat, and offers to invite them.

import { USERNAME } from "../accounts/credentials.js";
import { h, setChildren } from "../widgets/dom.js";
import { actionButton } from "../widgets/forms.js";
import { isOwn, isText } from "../messages/message_kinds.js";
import { runTask } from "../widgets/tasks.js";
import { isListed, listChange } from "./user_lists.js";

const MAX_LOOKUPS = 20; // names in one message, apart from those of known members

export class OutsiderNotice {
  constructor(chat) {
    this.chat = chat;
    this.users = []; // {user_id, username, isInvited}
    this.element = h("div", { className: "outsiders", role: "status" });
  }

  async receive(event) {
    const { me, recent } = this.chat.chats;
    if (event.kind === "join") this.show(this.users.filter((user) => user.user_id !== event.author));
    if (!isText(event) || !isOwn(event, me) || !event.text.includes("@") || !recent.includes(this.chat)) return;

    const outsiders = await this.outsidersIn(event.text);
    if (outsiders.length) this.show(outsiders);
  }

  async outsidersIn(text) {
    const { chats, markdown, members } = this.chat;
    const options = { timeout_ms: Infinity, signal: chats.stream.ended.signal };

    await markdown.parse([text], options);
    const { names, broadcasts } = markdown.mentionsIn(text);
    const doubtful = names.filter((name) => USERNAME.test(name) && !broadcasts.includes(name) && !members.surelyHas(name));

    const outsiders = [];
    for (const name of doubtful.slice(0, MAX_LOOKUPS)) {
      const { items: [user] } = await chats.cluster.request("GET", `/v1/users?username=${name}`, options);
      if (!user || (await isListed(this.chat, "members", user.user_id, options))) continue;
      outsiders.push({ ...user, isInvited: await isListed(this.chat, "invitations", user.user_id, options) });
    }
    return outsiders;
  }

  show(users) {
    const hadFocus = this.element.contains(document.activeElement);
    this.users = users;
    setChildren(this.element, users.length ? this.content() : []);
    if (hadFocus) this.chat.list.element.focus({ preventScroll: true }); // its button is gone
  }

  content() {
    const invited = this.users.filter((user) => user.isInvited);
    const others = this.users.filter((user) => !user.isInvited);
    const mayInvite = others.length > 0 && !this.chat.other;
    const sentences = [
      others.length && `${subjectOf(others)} not in this chat, and will not be notified.`,
      mayInvite && this.chat.item.private && "Anyone you invite can read all its messages.",
      invited.length && `${subjectOf(invited)} invited, and can read your message after joining.`,
    ];
    return [
      h("p", null, sentences.filter(Boolean).join(" ")),
      actionButton("Dismiss", () => this.show([])),
      mayInvite && actionButton("Invite", () => this.invite(others), { className: null }),
    ].filter(Boolean);
  }

  /** One who is banned does not keep the others from being invited. */
  async invite(users) {
    const attempts = users.map(async (user) => {
      user.isInvited = await runTask(`Invite @${user.username}`, listChange(this.chat, "PUT", "invitations", user.user_id));
      if (user.isInvited) this.show(this.users);
    });
    await Promise.all(attempts);
  }
}

function subjectOf(users) {
  const names = users.map(({ username }) => `@${username}`).join(", ");
  return `${names} ${users.length > 1 ? "are" : "is"}`;
}
