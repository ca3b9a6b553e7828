// Describes the API's problems in plain sentences. Their own ``detail`` is written for programmers, and is not shown.

const LOG_IN_AGAIN = "Your session has ended. Log in again.";
const TOO_FAST = "That was too much at once. Wait a moment and try again.";
const TOO_LONG = "That is too long. Shorten it and try again.";
const NOT_UPGRADED = "The server does not have this feature yet. Try again once all nodes are upgraded.";
const UPLOAD_FAILED = "The file did not arrive whole. Remove it and attach it again.";
export const WRONG_CLAIM = "The claim secret is wrong, or has already been used.";
const UNEXPECTED = "The server could not handle this request. Reload the page and try again.";

/** Sentences by the last part of a problem's type. */
const SENTENCES = {
  unauthenticated: LOG_IN_AGAIN,
  "unknown-user": LOG_IN_AGAIN,
  "password-changed": "The password has just been changed. Log in again.",
  "wrong-credentials": "The username or password is wrong.",
  "wrong-reset-code": "The username or code is wrong, or the code has expired or been used. Ask an administrator for a new one.",
  "no-password": "This account has no password.",
  "username-taken": "This username is taken. Choose another.",
  "registration-closed": "Registration is closed. Ask an administrator for a join link.",
  "invalid-join-link": "This link has expired, was revoked, or is incomplete. Ask its sender for a new one.",
  "too-many-links": "There are too many join links. Revoke one first.",
  "wrong-claim": WRONG_CLAIM,
  "not-an-administrator": "Only an administrator can do this.",
  "last-administrator": "There is no other administrator. Make someone else an administrator first.",
  "out-of-scope": "This token does not allow that. Log in with your password.",
  "too-many-tokens": "You have too many tokens. Revoke one first.",
  "no-such-session": "This session has already ended.",
  "no-such-user": "This account does not exist, or has been closed.",
  "unknown-chat": "This chat does not exist. It may have been deleted, or the link may be incomplete.",
  "not-a-member": "You are not a member of this chat.",
  "not-invited": "This chat is private. Ask one of its members to invite you.",
  banned: "A ban keeps this person out of the chat. Its owner or a moderator can lift the ban.",
  "not-allowed": "Your role in this chat does not allow that. Ask its owner.",
  "no-such-member": "This person is no longer a member of the chat.",
  "no-such-message": "This message no longer exists.",
  "not-the-author": "Only the author can change a message.",
  "file-too-large": "This file is too large. Compress it, or send a link.",
  "file-quota-full": "The server has no room for this file. Delete messages with files, or ask an administrator to free space.",
  "too-many-uploads": "You have too many unsent files. Send or remove some, or try again in ten minutes.",
  "no-such-file": "This file is no longer on the server.",
  "file-removed": "An administrator removed this file. Ask its sender for a copy.",
  "incomplete-file": UPLOAD_FAILED,
  "wrong-chunk": UPLOAD_FAILED,
  "chunk-differs": UPLOAD_FAILED,
  "transaction-reused": "Another tab may have sent this already. Check before you try again.",
  "cluster-restored": "The cluster was restored from a backup, and the message that this refers to may be lost.",
  "too-many-attempts": "There were too many attempts. Wait a minute and try again.",
  "too-many-writes": TOO_FAST,
  "too-many-requests": TOO_FAST,
  "body-too-large": TOO_LONG,
  "target-too-long": TOO_LONG,
  "body-timeout": "The connection is too slow. Try again.",
  "not-found": NOT_UPGRADED,
  "foreign-page": "The server does not accept requests from this address. Ask an administrator to allow it.",
  reachable: "The server is not set up for use from other machines. Ask an administrator to require login.",
};

/** What users call the fields that they fill in. Errors in other fields are not theirs to correct. */
const FIELDS = {
  username: "Username",
  password: "Password",
  old: "Current password",
  new: "New password",
  code: "Code",
  name: "Name",
  about: "About",
  topic: "Topic",
  label: "Label",
  text: "Text",
};

export function kindOf(problem) {
  return (problem.type ?? "").split(":").at(-1);
}

/** Return what to tell the user about a problem (RFC 9457). */
export function describeProblem(problem) {
  const errors = (problem.errors ?? []).filter(({ field }) => Object.hasOwn(FIELDS, field));
  if (errors.length) return errors.map(({ field, detail }) => `${FIELDS[field]}: ${detail}.`).join(" ");
  return SENTENCES[kindOf(problem)] ?? UNEXPECTED;
}

/** Return what to tell the user while a request for messages is being retried. */
export function describeFailedLoad(error) {
  const cause = error.message === NOT_UPGRADED ? " until this node is upgraded" : "";
  return `Messages cannot be loaded${cause}. Trying again …`;
}

/** Return what to tell the user when retries did not help. ``reason`` is the last one that a node gave, if any. */
export function describeOutage(reason) {
  return reason === "earlier-release" ? NOT_UPGRADED : "The server is not responding. Check your connection and try again.";
}
