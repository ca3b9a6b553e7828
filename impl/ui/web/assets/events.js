// Descriptions of system messages, such as a user joining.

const EVENTS = {
  create: () => "began this chat",
  direct: () => "began to talk",
  join: () => "joined",
  leave: () => "left",
  private: () => "made this chat private",
  invite: (text, nameOf) => `invited ${nameOf(text)}`,
  uninvite: (text, nameOf) => `took back the invitation of ${nameOf(text)}`,
  remove: (text, nameOf) => `removed ${nameOf(text)}`,
  owner: (text, nameOf) => `handed this chat over to ${nameOf(text)}`,
  moderator: (text, nameOf) => `made ${nameOf(text)} a moderator`,
  member: (text, nameOf) => `made ${nameOf(text)} an ordinary member`,
  name: (text) => `named this chat ${text}`,
  topic: (text) => (text ? `said that this is about ${text}` : "took the topic away"),
};

/** Describe what the message's author did. ``nameOf`` maps a user id to a name. */
export function deedOf({ kind, text }, nameOf) {
  return EVENTS[kind]?.(text, nameOf) ?? kind;
}
