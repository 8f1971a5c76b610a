// The page's requests to its node: the current user, queries, actions, and a stream of updates.
// All URLs are relative, so that a proxy can serve the page under a path prefix.

export class RequestError extends Error {
  constructor(status, text) {
    super(text);
    this.status = status;
  }
}

// Fires "unauthorized" when the node asks for a token.
export const serverEvents = new EventTarget();

async function request(path, options = {}) {
  let response;
  try {
    response = await fetch(path, options);
  } catch {
    throw new RequestError(0, "This node is not responding.");
  }
  if (response.status === 401 && path !== "session") serverEvents.dispatchEvent(new Event("unauthorized"));
  if (!response.ok) throw new RequestError(response.status, (await response.text()).trim());
  return response;
}

const jsonRequest = (method, body) => ({ method, headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });

export const session = async () => (await request("session")).json();
export const signIn = async (token) => (await request("session", jsonRequest("POST", { token }))).json();
export const signOut = () => request("session", { method: "DELETE" });

export async function list(name, params = {}) {
  const query = new URLSearchParams(Object.entries(params).filter(([, value]) => value !== "" && value != null));
  return (await request(`list/${name}?${query}`)).json();
}

// `onProgress` is called with each progress update. The last update is the result.
export async function act(params, onProgress) {
  const interrupted = () => {
    throw new RequestError(0, "the connection to this node was interrupted. Check whether the action was applied before you repeat it.");
  };
  const response = await request("act", jsonRequest("POST", params)).catch((error) => (error.status ? Promise.reject(error) : interrupted()));
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  for (;;) {
    const { value, done } = await reader.read().catch(interrupted);
    if (done) return;
    text += value;
    const lines = text.split("\n");
    text = lines.pop();
    for (const line of lines) {
      const step = JSON.parse(line);
      if (step.error) throw new RequestError(503, step.error);
      onProgress(step.told);
    }
  }
}

// One stream serves the visible parts, and none is open while the page is hidden. It reconnects every two seconds.
export class Live {
  constructor(onUpdate, onDisconnect) {
    this.onUpdate = onUpdate;
    this.onDisconnect = onDisconnect;
    this.parts = "";
    document.addEventListener("visibilitychange", () => this.open());
  }

  follow(parts) {
    const wanted = parts.join(",");
    if (wanted === this.parts) return;
    this.parts = wanted;
    this.open();
  }

  open() {
    clearTimeout(this.reconnectTimer);
    this.source?.close();
    if (!this.parts || document.hidden) return;
    const source = (this.source = new EventSource(`live?parts=${this.parts}`));
    for (const part of this.parts.split(",")) {
      source.addEventListener(part, (event) => this.onUpdate(part, JSON.parse(event.data)));
    }
    source.onerror = () => {
      source.close();
      this.onDisconnect();
      this.reconnectTimer = setTimeout(() => this.open(), 2000);
    };
  }
}
