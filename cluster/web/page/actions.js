// Runs the operator's actions, each of them once: the confirmation dialog, the request, and the status message.

import { html, render } from "./lit/lit-html.js";
import { taskLink } from "./parts.js";
import * as server from "./server.js";

const STATUS_MS = 8000;
const running = new Set(); // the requests that are in progress, as JSON
let hideTimer;

// Fires "done" after each action, even after a failed one, which may have had part of its effect.
export const actionEvents = new EventTarget();

// The first click can replace a button or move another one under the pointer, so the rest of a double click is ignored.
addEventListener("click", (event) => {
  if (event.detail > 1 && event.target.closest("button")) {
    event.preventDefault();
    event.stopPropagation();
  }
}, { capture: true });

// The same applies to a key that is held down.
addEventListener("keydown", (event) => {
  if (event.repeat && event.key === "Enter") event.preventDefault();
}, { capture: true });

// Shows a message, which is a text or a list of texts, {task} and {warning}. No text is searched for markup.
export function showStatus(message, { isLasting = false } = {}) {
  const parts = [message].flat();
  const status = document.querySelector(".told");
  clearTimeout(hideTimer);
  if (!status) return; // the sign-in form is shown
  status.classList.toggle("is-empty", !message);
  render(parts.map((part) => (part.task ? taskLink(part.task, `task ${part.task}`) : part.warning ? html` <b>Warning:</b> ${part.warning}` : part)), status);
  if (message && !isLasting && !parts.some((part) => part.warning)) hideTimer = setTimeout(() => showStatus(""), STATUS_MS);
}

// Runs an action without confirmation and shows its outcome. Does nothing while the same action is in progress.
export async function runAction(params) {
  const request = JSON.stringify(params);
  if (running.has(request)) return;
  running.add(request);
  let progress = [];
  showStatus("Working…", { isLasting: true });
  try {
    await server.act(params, (message) => {
      progress = [message].flat();
      showStatus([...progress, "…"], { isLasting: true });
    });
    showStatus(progress);
  } catch (error) {
    showStatus([...progress, `${progress.length ? ". " : ""}Failed: ${error.message}`], { isLasting: true });
  }
  running.delete(request);
  actionEvents.dispatchEvent(new Event("done"));
}

// Asks for confirmation, and then runs the action. `params` are fixed from now on, whatever happens to the page.
export function confirmAction(question, label, params) {
  if (running.has(JSON.stringify(params)) || document.querySelector("dialog")) return;
  const dialog = document.createElement("dialog");
  const confirm = () => {
    if (!dialog.open) return;
    closeDialog();
    runAction(params);
  };
  render(html`<p>${question}</p><div class="tools"><button autofocus @click=${closeDialog}>Back</button><button class="strong" @click=${confirm}>${label}</button></div>`, dialog);
  dialog.setAttribute("aria-label", label);
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
}

// Closing a dialog before removing it returns the focus to the button that opened it.
export function closeDialog() {
  const dialog = document.querySelector("dialog");
  dialog?.close();
  dialog?.remove();
}

export const actionButton = (text, question, label, params) => html`<button @click=${() => confirmAction(question, label, params)}>${text}</button>`;
