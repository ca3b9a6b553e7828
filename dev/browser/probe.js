// Runs in a page before the web UI. It observes only the DOM and notifications, and shares no code or state with the web UI.

(() => {
  const all = (selector, parent = document) => [...parent.querySelectorAll(selector)];
  const textIn = (parent, selector) => parent.querySelector(selector)?.textContent.replace(/[\u2066-\u2069]/g, "").trim() ?? "";
  const seqOf = (element) => Number(element.closest("[data-seq]").dataset.seq);
  const chatOf = (element) => element.closest(".pane").getAttribute("aria-label");

  // --- Time ---

  const real = { setTimeout: setTimeout.bind(window), clearTimeout: clearTimeout.bind(window), now: Date.now };
  const timers = new Map(); // {ms, run} by id
  let skipped_ms = 0;

  function fire(id) {
    const timer = timers.get(id);
    clearTimeout(id);
    timer?.run();
  }

  Date.now = () => real.now() + skipped_ms;
  window.setTimeout = (callback, ms = 0, ...values) => {
    const id = real.setTimeout(() => fire(id), ms);
    timers.set(id, { ms, run: () => callback(...values) });
    return id;
  };
  window.clearTimeout = (id) => {
    timers.delete(id);
    real.clearTimeout(id);
  };

  /** Advance the clock, and fire the timers with a shorter delay. */
  function skipTime(ms) {
    skipped_ms += ms;
    for (const [id, timer] of [...timers]) if (timer.ms <= ms) fire(id);
  }

  // --- What has been on screen, as the browser reports it for each frame ---

  const SEEN = "probe.seen";
  const seen = JSON.parse(sessionStorage.getItem(SEEN) ?? "{}"); // survives a reload
  const SEEN_ENDS = "probe.seenEnds";
  const seenEnds = JSON.parse(sessionStorage.getItem(SEEN_ENDS) ?? "{}");
  const ends = new WeakSet(); // the articles that have been drawn as the last of their chat
  const watched = new WeakMap(); // chat and sequence number by element, which may be detached when it is reported
  const intersections = new IntersectionObserver(record);

  let hasFocus = true;

  function record(entries) {
    for (const { target } of entries.filter((entry) => hasFocus && entry.isIntersecting)) {
      const { chat, seq } = watched.get(target);
      seen[chat] ??= [];
      if (!seen[chat].includes(seq)) seen[chat].push(seq);
      if (ends.has(target)) seenEnds[chat] = Math.max(seenEnds[chat] ?? 0, seq);
      else intersections.unobserve(target);
    }
  }

  new MutationObserver(() => {
    for (const article of all(".messages > [data-seq] > article").filter((one) => !watched.has(one))) {
      watched.set(article, { chat: chatOf(article), seq: seqOf(article) });
      intersections.observe(article);
    }

    const last = all(".messages[data-has-newer=false] > [data-seq] > article").at(-1);
    if (!last || ends.has(last)) return;
    ends.add(last);
    intersections.observe(last);
  }).observe(document, { subtree: true, childList: true, attributeFilter: ["data-has-newer"] });

  addEventListener("pagehide", () => {
    record(intersections.takeRecords());
    sessionStorage.setItem(SEEN, JSON.stringify(seen));
    sessionStorage.setItem(SEEN_ENDS, JSON.stringify(seenEnds));
  });

  // A headless page always has the focus, so its loss is simulated.
  document.hasFocus = () => hasFocus;

  function setFocus(isFocused) {
    record([...intersections.takeRecords(), ...articlesInView().map((target) => ({ target, isIntersecting: true }))]);
    hasFocus = isFocused;
    record(articlesInView().map((target) => ({ target, isIntersecting: true })));
    for (const article of all(".messages > [data-seq] > article")) {
      intersections.unobserve(article); // so that it is reported again
      intersections.observe(article);
    }
    dispatchEvent(new Event(isFocused ? "focus" : "blur"));
  }

  // --- Notifications ---

  const NOTIFICATIONS = "probe.notifications";
  const notifications = () => JSON.parse(sessionStorage.getItem(NOTIFICATIONS) ?? "[]");

  addEventListener("notified", ({ detail: { title, tag, data } }) => {
    sessionStorage.setItem(NOTIFICATIONS, JSON.stringify([...notifications(), { chatId: tag, seq: data.seq, title }]));
  });

  /** Forget everything but the login. */
  function reset() {
    for (const chat of Object.keys(seen)) delete seen[chat];
    for (const chat of Object.keys(seenEnds)) delete seenEnds[chat];
    sessionStorage.removeItem(NOTIFICATIONS);
    for (const key of Object.keys(localStorage)) if (key !== "telegraft.session") localStorage.removeItem(key);
  }

  // --- What is on screen now ---

  function articlesInView() {
    const view = document.querySelector(".messages")?.getBoundingClientRect();
    return all(".messages > [data-seq] > article").filter((article) => {
      const { top, bottom } = article.getBoundingClientRect();
      return view.top <= top && top < bottom && bottom <= view.bottom;
    });
  }

  /** Return one row for each event, although a run of joins is drawn as one. */
  function readEvents(row) {
    const text = textIn(row, ".event");
    if (!row.dataset.seqs) return [{ seq: seqOf(row), text }];
    const names = text.replace(/ joined$/, "").split(/, | and /);
    return row.dataset.seqs.split(" ").map((seq, at) => ({ seq: Number(seq), text: `${names[at]} joined` }));
  }

  function readAuthor(row) {
    if (row.querySelector(".mine")) return "me";
    const name = textIn(row, ".by b");
    return row.querySelector(".by .bot-mark") ? `[${name}]` : name;
  }

  function readQuote(row) {
    const text = textIn(row, ".quote");
    return row.querySelector(".quote .bot-mark") ? text.replace(/^bot(.*?):/, "[$1]:") : text;
  }

  function readRows() {
    let author = ""; // only the first message of a group names its author
    return all(".messages > [data-seq]").flatMap((row) => {
      if (row.querySelector(".event")) return readEvents(row);
      author = readAuthor(row) || author;
      return {
        seq: seqOf(row),
        text: textIn(row, ".text"),
        author,
        edited: Boolean(row.querySelector(".edited")),
        quote: readQuote(row),
        reactions: all(".reactions button", row).map((button) => [button.textContent, button.ariaPressed === "true"]),
      };
    });
  }

  function readEntry(link) {
    return {
      chat: textIn(link, ".name"),
      unread: textIn(link, "[aria-label$=' new']"),
      hasMention: Boolean(link.querySelector("[aria-label='mentions you']")),
      notifications: textIn(link, ":scope > .unread"), // the badge that stands out
    };
  }

  /** Return an ``Observation`` of oracle.py as JSON. */
  function observe() {
    record(intersections.takeRecords());
    const list = document.querySelector(".messages");
    const activities = [list?.ariaBusy === "true" && "loading", ...[".state", ".load-status", ".waiting", ".pending"].map((selector) => textIn(document, selector))];
    return JSON.stringify({
      chat: list ? chatOf(list) : "",
      rows: readRows(),
      inView: articlesInView().map(seqOf),
      isAtTop: list?.scrollTop < 1,
      isAtBottom: list?.scrollHeight - list?.scrollTop - list?.clientHeight < 2,
      hasNewer: list?.dataset.hasNewer === "true",
      entries: all("nav[aria-label=Chats] a").map(readEntry),
      title: document.title,
      activity: activities.filter(Boolean).join("; "),
      seen,
      seenEnds,
      hasFocus,
      notifications: notifications(),
    });
  }

  // --- Clicks. Each chooses and clicks in one step, because new messages move the rows at any time. ---

  /** Click ``button`` in one of the messages in view that match ``message``. Return its sequence number, or 0. */
  function clickInMessage({ message, button, excluded, choice }) {
    const articles = articlesInView().filter((article) => article.matches(message) && !excluded.includes(seqOf(article)));
    const article = articles[choice % articles.length];
    if (!article) return 0;
    const seq = seqOf(article);
    article.focus({ preventScroll: true });
    article.querySelector(button).click();
    return seq;
  }

  /** Click a button that has one of these classes, and return that class. */
  function clickButton({ classes, choice }) {
    const offered = classes.filter((name) => document.querySelector(`button.${name}`));
    const name = offered[choice % offered.length] ?? "";
    if (name) document.querySelector(`button.${name}`).click();
    return name;
  }

  window.probe = { skipTime, setFocus, reset, observe, clickInMessage, clickButton };
})();
