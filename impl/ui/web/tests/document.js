// A document for the modules that need one: a tree of elements with attributes and a focus. Nothing of it is drawn.
// Only the list of messages has a layout: it shows ten rows of one height.

const ROW_PX = 50;

class Piece {
  parentNode = null;

  get isConnected() {
    return this === document.body || Boolean(this.parentNode?.isConnected);
  }

  get nextSibling() {
    const beside = this.parentNode?.childNodes ?? [];
    return beside[beside.indexOf(this) + 1] ?? null;
  }

  contains(other) {
    return other === this || Boolean(other?.parentNode && this.contains(other.parentNode));
  }

  /** As in a browser, what leaves the document loses the focus, even if it is put back at once. */
  remove() {
    if (!this.parentNode) return;
    if (this.contains(document.activeElement)) document.activeElement = document.body;
    this.parentNode.childNodes.splice(this.parentNode.childNodes.indexOf(this), 1);
    this.parentNode = null;
  }

  replaceWith(other) {
    const { parentNode, nextSibling } = this;
    this.remove();
    parentNode.insertBefore(other, nextSibling);
  }
}

class Text extends Piece {
  constructor(text) {
    super();
    this.textContent = String(text);
  }

  isEqualNode(other) {
    return other instanceof Text && other.textContent === this.textContent;
  }
}

class Element extends Piece {
  childNodes = [];
  attributes = {};
  style = {};
  classList = { toggle: () => {} };

  constructor(tag) {
    super();
    this.tag = tag;
  }

  get firstChild() {
    return this.childNodes[0] ?? null;
  }

  get lastChild() {
    return this.childNodes.at(-1) ?? null;
  }

  get children() {
    return this.childNodes.filter((child) => child instanceof Element);
  }

  get textContent() {
    return this.childNodes.map((child) => child.textContent).join("");
  }

  set textContent(text) {
    this.replaceChildren(...(text === "" ? [] : [text]));
  }

  setAttribute(name, value) {
    this.attributes[name] = String(value);
  }

  getAttribute(name) {
    return this.attributes[name] ?? null;
  }

  addEventListener(name, listener, { signal } = {}) {
    const earlier = this[`on ${name}`];
    this[`on ${name}`] = (event) => (earlier?.(event), signal?.aborted ? undefined : listener(event));
  }

  insertBefore(child, next) {
    const piece = child instanceof Piece ? child : new Text(child);
    piece.remove();
    this.childNodes.splice(next ? this.childNodes.indexOf(next) : this.childNodes.length, 0, piece);
    piece.parentNode = this;
  }

  append(...children) {
    for (const child of children) this.insertBefore(child, null);
  }

  prepend(child) {
    this.insertBefore(child, this.firstChild);
  }

  replaceChildren(...children) {
    for (const child of [...this.childNodes]) child.remove();
    this.append(...children);
  }

  /** All elements in this one. */
  get all() {
    return this.children.flatMap((child) => [child, ...child.all]);
  }

  /** ``tags``: "button, a", for example. */
  querySelectorAll(tags) {
    return this.all.filter((one) => tags.split(", ").includes(one.tag));
  }

  querySelector() {
    return null;
  }

  /** ``selector`` is "[id]" or a tag. */
  closest(selector) {
    const matches = selector === "[id]" ? this.id !== undefined : this.tag === selector;
    return matches ? this : (this.parentNode?.closest(selector) ?? null);
  }

  get clientHeight() {
    return 10 * ROW_PX;
  }

  /** The list's last child holds the unsent messages, and has no height. */
  get scrollHeight() {
    return Math.max((this.childNodes.length - 1) * ROW_PX, this.clientHeight);
  }

  get scrollTop() {
    return Math.min(this.scrolled_px ?? 0, this.scrollHeight - this.clientHeight);
  }

  set scrollTop(px) {
    this.scrolled_px = Math.max(Math.min(px, this.scrollHeight - this.clientHeight), 0);
    requestAnimationFrame(() => this["on scroll"]?.());
  }

  /** Of the list, or of the message in one of its rows. */
  getBoundingClientRect() {
    if (this.attributes.role === "log") return { top: 0, bottom: this.clientHeight };
    const list = this.parentNode.parentNode;
    const top = list.childNodes.indexOf(this.parentNode) * ROW_PX - list.scrollTop;
    return { top, bottom: top + ROW_PX, height: ROW_PX };
  }

  isEqualNode(other) {
    const isSame = other instanceof Element && other.tag === this.tag && other.childNodes.length === this.childNodes.length;
    const looksOf = ({ attributes }) => JSON.stringify(Object.entries(attributes).sort());
    return isSame && looksOf(this) === looksOf(other) && this.childNodes.every((child, at) => child.isEqualNode(other.childNodes[at]));
  }

  setCustomValidity(message) {
    this.validationMessage = message;
  }

  reportValidity() {
    return !this.validationMessage;
  }

  scrollIntoView() {}
  focus() {
    if (this.isConnected) document.activeElement = this;
  }
}

for (const name of ["id", "value", "href", "title", "hidden"]) {
  Object.defineProperty(Element.prototype, name, {
    get() {
      return this.attributes[name];
    },
    set(value) {
      this.attributes[name] = value;
    },
  });
}

const body = new Element("body");
globalThis.document = {
  body,
  activeElement: body,
  visibilityState: "visible",
  hasFocus: () => true,
  createElement: (tag) => new Element(tag),
  createElementNS: (_, tag) => new Element(tag),
  getElementById: (id) => body.all.find((one) => one.id === id) ?? null,
  querySelector: () => null,
  querySelectorAll: (selector) => body.querySelectorAll(selector.replace("[open]", "")),
  addEventListener: Element.prototype.addEventListener,
};
const listeners = [];
globalThis.addEventListener = (type, listener, { signal } = {}) => listeners.push({ type, listener, signal });
globalThis.dispatchEvent = (event) => listeners.filter(({ type, signal }) => type === event.type && !signal?.aborted).forEach(({ listener }) => listener(event));
globalThis.location = { hash: "", origin: "http://a" };
globalThis.history = {
  state: null,
  replaceState(state) {
    this.state = state;
  },
};
globalThis.requestAnimationFrame = (call) => setTimeout(call, 16);
globalThis.visualViewport = { offsetTop: 0, height: Infinity, addEventListener };
globalThis.matchMedia = () => ({ matches: false });
globalThis.ResizeObserver = class {
  observe() {}
};
globalThis.Intl = {
  Collator: class {
    compare = (a, b) => a.localeCompare(b);
  },
  DateTimeFormat: class {
    format(date) {
      return date.toISOString();
    }
  },
};
