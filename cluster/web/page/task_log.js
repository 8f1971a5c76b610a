// <task-log key="4097">: a task's log, live while the task runs. It follows the node's event stream, and resumes it
// after a failure. Everything that a task has written is shown as text.

const NODES_MAX = 5000, CHARACTERS_MAX = 2_000_000; // on the page; older entries are removed, with a note
const RECONNECT_MS = 2000;

// A constructed style sheet, because the page's security policy forbids inline styles.
const styles = new CSSStyleSheet();
styles.replaceSync(`
  :host { display: block; }
  pre {
    margin: 4px 0; padding: 8px 10px; max-height: 420px; overflow: auto; background: var(--soft);
    font: 12.5px/1.45 ui-monospace, "DejaVu Sans Mono", Menlo, Consolas, monospace;
    white-space: pre-wrap; overflow-wrap: anywhere;
  }
  pre:empty, p:empty { display: none; }
  p { margin: 6px 0; color: var(--dim); }
  .attempt, .progress, .value, .cut, .end { display: block; }
  .attempt { font-weight: 600; }
  .attempt:not(:first-child) { margin-top: 8px; }
  .progress, .end { color: var(--dim); }
  .value { color: var(--link); }
  .cut { color: var(--odd); }
`);

const TEXTS = {
  output: (entry) => entry.text,
  value: (entry) => JSON.stringify(entry.value),
  progress: ({ progress }) => `Progress: ${progress.done}${progress.total ? ` of ${progress.total}` : ""} ${progress.note}`.trim(),
  cut: (entry) => `[${entry.text}]`,
  end: (entry) => `Attempt ${entry.attempt} ended: ${entry.text.replaceAll("_", " ")}`,
};

const sentence = (text) => (text ? `${text.charAt(0).toUpperCase()}${text.slice(1)}.` : "");

class TaskLog extends HTMLElement {
  static observedAttributes = ["key"];

  constructor() {
    super();
    this.removed = document.createElement("p");
    this.entries = document.createElement("pre");
    this.note = document.createElement("p");
    this.entries.tabIndex = 0;
    this.entries.setAttribute("aria-label", "Log of the task");
    this.note.setAttribute("aria-live", "polite");
    this.attachShadow({ mode: "open" }).adoptedStyleSheets = [styles];
    this.shadowRoot.append(this.removed, this.entries, this.note);
    this.follow = this.follow.bind(this);
    this.clear();
  }

  connectedCallback() {
    document.addEventListener("visibilitychange", this.follow);
    this.follow();
  }

  disconnectedCallback() {
    document.removeEventListener("visibilitychange", this.follow);
    this.close();
  }

  attributeChangedCallback(_name, before, now) {
    if (before === now) return;
    this.clear();
    this.follow();
  }

  clear() {
    this.cursor = "";
    this.run = null;
    this.characters = 0;
    this.isComplete = false;
    for (const part of [this.removed, this.entries, this.note]) part.replaceChildren();
  }

  close() {
    clearTimeout(this.reconnectTimer);
    this.source?.close();
  }

  // A hidden page holds no stream, because a browser allows only six connections to a node.
  follow() {
    this.close();
    const key = this.getAttribute("key");
    if (!key || !this.isConnected || this.isComplete || document.hidden) return;
    const source = (this.source = new EventSource(`log/${encodeURIComponent(key)}?${new URLSearchParams({ after: this.cursor })}`));
    for (const kind of Object.keys(TEXTS)) {
      source.addEventListener(kind, (event) => {
        this.cursor = event.lastEventId;
        this.show(JSON.parse(event.data));
      });
    }
    source.onopen = () => (this.note.textContent = this.cursor ? "" : "The task has not logged anything yet.");
    source.addEventListener("note", (event) => (this.note.textContent = sentence(JSON.parse(event.data).note)));
    source.addEventListener("complete", (event) => {
      this.isComplete = true;
      this.close();
      this.note.textContent = sentence(JSON.parse(event.data).note);
    });
    source.onerror = () => {
      this.close();
      this.note.textContent = "The log cannot be read at the moment. Trying again.";
      this.reconnectTimer = setTimeout(this.follow, RECONNECT_MS);
    };
  }

  show(entry) {
    this.keepScrolled();
    this.note.textContent = "";
    if (entry.run !== this.run) this.add("attempt", `Attempt ${entry.attempt} on ${entry.node}`, entry);
    this.run = entry.run;
    if (entry.kind === "progress" && this.entries.lastChild.className === "progress") this.drop(this.entries.lastChild);
    this.add(entry.kind, TEXTS[entry.kind](entry), entry);
    while (this.entries.childNodes.length > NODES_MAX || this.characters > CHARACTERS_MAX) {
      this.drop(this.entries.firstChild);
      this.removed.textContent = `Earlier entries are not shown. To see all, run: quorate output --follow ${this.getAttribute("key")}`;
    }
  }

  add(className, textContent, entry) {
    const title = new Date(entry.at_ms).toLocaleString();
    this.entries.append(Object.assign(document.createElement("span"), { className, textContent, title }));
    this.characters += textContent.length;
  }

  drop(node) {
    this.characters -= node.textContent.length;
    node.remove();
  }

  // Stays at the end, unless the reader has scrolled up. The layout is measured once per frame.
  keepScrolled() {
    if (this.frame) return;
    const box = this.entries, isAtEnd = box.scrollHeight - box.scrollTop - box.clientHeight < 20;
    this.frame = requestAnimationFrame(() => {
      this.frame = 0;
      if (isAtEnd) box.scrollTop = box.scrollHeight;
    });
  }
}

customElements.define("task-log", TaskLog);
