// The application frame: routing, the signed-in user, the health summary, and the connection status.

import { html, nothing } from "./parts.js";
import { render } from "./lit/lit-html.js";
import { moment } from "./format.js";
import { actionEvents, closeDialog, showStatus } from "./actions.js";
import { parseHash } from "./location.js";
import { Live, serverEvents, session, signIn, signOut } from "./server.js";
import cluster from "./pages/cluster.js";
import queues from "./pages/queues.js";
import lanes from "./pages/lanes.js";
import handlers from "./pages/handlers.js";
import tasks from "./pages/tasks.js";
import search, { searchBox } from "./pages/search.js";
import dead from "./pages/dead.js";
import delayed from "./pages/delayed.js";
import doubts from "./pages/doubts.js";
import schedules from "./pages/schedules.js";
import limits from "./pages/limits.js";

// Each page module exports a `title` and `view(context)`. It may also list the `live` parts that the node streams to it,
// and `load(query, show)` its data, passing any early part of it to `show`. `context.data` is null or belongs to
// `context.query`, never to an earlier query. The data is loaded again after each action, periodically if
// `isSteady(query)`, and whenever `version(live, query)` changes.
const pages = { "": cluster, queues, lanes, handlers, tasks, delayed, dead, doubts, schedules, limits, search };
const state = { visitor: undefined, signInError: "", live: {}, errors: {}, data: null, loadError: "", loading: false, lostAt: 0, name: "", query: {} };
const live = new Live(
  (part, update) => {
    state.lostAt = 0;
    state.errors[part] = update.error;
    if (!update.error) state.live[part] = update;
    if (isFree() && currentVersion() !== loadedVersion) load();
    redraw();
  },
  async () => {
    state.lostAt ||= Date.now();
    redraw();
    await checkSession(); // the node may require a token again
  },
);

let isRedrawPending = false;
const afterRender = [];
export function redraw() {
  if (isRedrawPending) return;
  isRedrawPending = true;
  requestAnimationFrame(() => {
    isRedrawPending = false;
    render(frame(), document.body);
    for (const step of afterRender.splice(0)) step();
  });
}

const VISITS_MAX = 20;
const visits = new Map(); // by the ID of an entry in the browser's history: its data and scroll position
let visitId;

// Shows the page that the URL names. An entry of the history comes back as it was left, and is then loaded again.
function route() {
  const { name, query } = parseHash(location.hash);
  const leftName = state.name;
  visits.delete(visitId);
  visits.set(visitId, { data: state.data, scrollY });
  if (visits.size > VISITS_MAX) visits.delete(visits.keys().next().value);
  if (!history.state) history.replaceState({ id: Math.random() }, "");
  visitId = history.state.id;
  const visit = visits.get(visitId);
  Object.assign(state, { name: Object.hasOwn(pages, name) ? name : "", query, data: visit?.data ?? null, loadError: "", errors: {} });
  closeDialog();
  showStatus("");
  const isSearch = state.name === leftName && document.activeElement?.closest("[role=search]");
  afterRender.push(() => {
    for (const form of document.querySelectorAll("form")) form.reset();
    if (visit || !isSearch) scrollTo(0, visit?.scrollY ?? 0);
  });
  document.title = `${pages[state.name].title} · Quorate`;
  if (state.visitor) {
    live.follow(["summary", ...(pages[state.name].live ?? [])]);
    load();
  }
  redraw();
}

const currentVersion = () => pages[state.name].version?.(state.live, state.query);
const isFree = () => state.visitor && !document.hidden && !state.loading && !document.querySelector("dialog");

let latestLoad = 0, loadedVersion;
async function load() {
  const page = pages[state.name];
  const number = ++latestLoad; // discards the answers to earlier loads, even those of another page
  loadedVersion = currentVersion();
  state.loading = Boolean(page.load);
  if (!page.load) return;
  redraw();
  try {
    const isFirst = !state.data; // a page that is loaded again keeps its rows until it has all
    const show = (data) => {
      if (number === latestLoad && isFirst) state.data = data;
      redraw();
      return number === latestLoad;
    };
    const data = await page.load(state.query, show);
    if (number === latestLoad) Object.assign(state, { data, loadError: "" });
  } catch (error) {
    if (number === latestLoad) state.loadError = state.data ? `The data shown is out of date: ${error.message}` : error.message;
  }
  if (number === latestLoad) state.loading = false;
  redraw();
}

// Shows an action's effect. If its button has disappeared or is disabled, the content takes the focus.
async function afterAction() {
  if (!state.visitor) return;
  await load();
  afterRender.push(() => {
    if (document.activeElement === document.body || document.activeElement.disabled) document.querySelector("main").focus({ preventScroll: true });
  });
  redraw();
}

function signedOut() {
  if (state.visitor !== null) state.signInError = "";
  Object.assign(state, { visitor: null, data: null, live: {}, lostAt: 0 });
  latestLoad++;
  visits.clear();
  live.follow([]);
  closeDialog();
  redraw();
}

async function checkSession() {
  try {
    const visitor = await session();
    const isFirst = !state.visitor;
    Object.assign(state, { visitor, signInError: "" });
    if (isFirst) route();
  } catch (error) {
    if (error.status === 401) signedOut();
    else if (!state.visitor) {
      state.signInError = error.message;
      setTimeout(checkSession, 2000);
    }
  }
  redraw();
}

async function submitToken(event) {
  event.preventDefault();
  const field = event.target.elements.token;
  try {
    await signIn(field.value);
    field.value = "";
    await checkSession();
  } catch (error) {
    state.signInError = error.message;
    redraw();
  }
}

function toContent(event) {
  event.preventDefault(); // the hash is reserved for routing
  document.querySelector("main").focus();
}

const signOutAndReload = async () => {
  await signOut();
  location.reload();
};

const link = (name, page) => html`<a href="#${name}" aria-current=${state.name === name ? "page" : nothing}>${page.title}</a>`;

function alarms() {
  const current = state.live.summary?.alarms;
  const lost = state.lostAt ? html`<li class="is-bad">Connection to this node lost at ${moment(state.lostAt)}. The data shown is out of date. Reconnecting.</li>` : nothing;
  const errors = [...new Set(Object.values(state.errors).filter(Boolean))];
  return html`<ul class="alarms" aria-label="Alerts">${lost}${errors.map((text) => html`<li class="is-bad">${text}</li>`)}${(current ?? []).map(
    (one) => html`<li class="is-${one.level}">${one.text} ${one.page && one.page !== state.name ? html`<a href="#${one.page}">Details</a>` : nothing}</li>`,
  )}</ul>`;
}

function frame() {
  if (state.visitor === undefined && !state.signInError) return html`<main><h1>Quorate</h1><p class="dim">Loading…</p></main>`;
  if (!state.visitor) {
    return html`<main><h1>Quorate</h1>${state.signInError ? html`<p role="alert">${state.signInError}</p>` : nothing}
      <form @submit=${submitToken}><label>Token<input class="wide" name="token" type="password" autocomplete="current-password" required></label><button class="strong">Sign in</button></form>
      <p class="dim">Enter a token from the node's --api-tokens file. Any role can view; changes require the operate role.</p></main>`;
  }
  const page = pages[state.name];
  const context = { ...state, mayAct: state.visitor.may_act, reload: () => load(), redraw };
  return html`
    <header><div class="bar">
      <a class="skip" href="#main" @click=${toContent}>Skip to content</a>
      <h1>Quorate</h1>
      <nav aria-label="Pages">${Object.entries(pages).map(([name, one]) => (one.isUnlisted ? nothing : link(name, one)))}</nav>
      ${searchBox(state)}
      <span class="who">${state.live.summary?.node ?? ""}
        ${state.visitor.has_token ? html`· ${state.visitor.name} <button class="link" @click=${signOutAndReload}>Sign out</button>` : nothing}
        ${state.visitor.may_act ? nothing : "· read only"}</span>
    </div></header>
    <main id="main" tabindex="-1">${alarms()}${state.loadError ? html`<p class="bad" role="alert">${state.loadError}</p>` : nothing}${page.view(context)}</main>
    <div class="told is-empty" role="status"></div>`;
}

// Lists with checkboxes are not steady, so that their rows stay as the operator has seen them.
setInterval(() => {
  if (isFree() && pages[state.name].isSteady?.(state.query)) load();
}, 5000);

history.scrollRestoration = "manual"; // the browser would restore it before the page is rendered
actionEvents.addEventListener("done", afterAction);
serverEvents.addEventListener("unauthorized", signedOut);
addEventListener("hashchange", route);
route();
checkSession();
