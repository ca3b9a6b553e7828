// Finds mentions in a text, by the rule of spec/chat/mentions.py.

const MAX_MENTIONS = 50; // mentions per message; further ones are ignored
const LETTER =
  "[a-zA-Z0-9\u00aa\u00ad\u00b5\u00ba\u00c0-\u00d6\u00d8-\u00f6\u00f8-\u02af\u0300-\u037d\u0386\u0388-\u0556" +
  "\u0560-\u0588\u10a0-\u10ff\u1ab0-\u1aff\u1d00-\u1fff\u2c60-\u2c7f\ua720-\ua7ff\ufb00-\ufb06\uff21-\uff3a\uff41-\uff5a]";
const LIST_MARKER = "(?:[-+*]|[0-9]{1,9}[.)])[ \\t]";
const IN_LIST = new RegExp(`^(?:[ \\t]|${LIST_MARKER})`);
const FENCE = new RegExp(`^[ \\t]*(?<quote>>[ \\t>]*)?(?:${LIST_MARKER}[ \\t]*)?(?<fence>\`{3,}(?=[^\`]*$)|~{3,})`);

const ESCAPE = /\\(?:`+|[\\@])/.source;
const CODE_SPAN = `(?<ticks>\`{1,4})(?!\`)(?:[^\\n]|\\n(?![ \\t>]*(?:\\n|${LIST_MARKER})))*?(?<!\`)\\k<ticks>(?!\`)|\`+`;
const LINK_TARGET = /\]\([^ \t\n()\]]*\)/.source;
const URL_START = `://|(?<!${LETTER})www\\.|\\.[a-zA-Z]{2,24}(?::[0-9]{1,5})?/`;
const WHOLE_URL = `(?:${URL_START})[^\\x00- <>\`\u00a0\u3000-\u3002\uff01-\uff0f\uff1a-\uff1f]*`;
const MENTION = `(?<!${LETTER}|[._-])@(?<name>[a-zA-Z0-9][a-zA-Z0-9._-]*)(?!${LETTER}|[._@-])`;
const TOKEN = new RegExp([ESCAPE, CODE_SPAN, LINK_TARGET, WHOLE_URL, MENTION].join("|"), "g");

/** Return the distinct usernames that a text mentions. A name counts with and without trailing dots and dashes. */
export function namesIn(text) {
  const names = [...withoutCodeBlocks(text).matchAll(TOKEN)].map((token) => token.groups.name?.toLowerCase());
  const written = [...new Set(names.filter(Boolean))].slice(0, MAX_MENTIONS);
  return [...new Set(written.flatMap((name) => [name.replace(/[.-]+$/, ""), name]))];
}

/** Return the text with empty lines in place of its fenced and indented code blocks. */
function withoutCodeBlocks(text) {
  let [opening, mayIndent, isInList] = [null, true, false];
  const kept = text.split(/\r?\n/).map((line) => {
    if (opening && (!opening.quote || /^[ \t]*>/.test(line))) {
      if (new RegExp(`^[ \\t>]*${opening.fence}[\`~]*[ \\t]*$`).test(line)) opening = null;
      return "";
    }
    if (!line || (mayIndent && /^( {4}|\t)/.test(line))) {
      [opening, mayIndent] = [null, !isInList];
      return "";
    }
    opening = FENCE.exec(line)?.groups;
    [mayIndent, isInList] = [false, Boolean(opening) || IN_LIST.test(line)];
    return opening ? "" : line;
  });
  return kept.join("\n");
}
