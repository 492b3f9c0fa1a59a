"use strict";
// Shared web UI script. Patches server-rendered HTML into the page as the cluster changes, reports stale data, and shows
// confirmation dialogs for actions.

const find = (selector, root = document) => root.querySelector(selector);
const findAll = (selector, root = document) => [...root.querySelectorAll(selector)];

// Creates an element. String children are inserted as text and never parsed as HTML.
function createElement(name, attributes = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

// The session's page key, stored by login.js. The server requires it for all requests except page loads.
const pageKey = () => localStorage.getItem("key") ?? "";

// Relative timestamps. The format must match the server-side age formatting.

function formatAge(seconds) {
  const elapsed = Math.abs(seconds);
  const text = elapsed < 60 ? `${elapsed} s`
    : elapsed < 3600 ? `${Math.floor(elapsed / 60)} min`
    : elapsed < 172800 ? `${Math.floor(elapsed / 3600)} h`
    : `${Math.floor(elapsed / 86400)} d`;
  return seconds < 0 ? `in ${text}` : text;
}

function updateTimestamps(root = document) {
  for (const time of findAll("time[datetime]", root)) {
    const timestamp = Date.parse(time.dateTime);
    const text = formatAge(Math.floor((Date.now() - timestamp) / 1000));
    if (time.textContent !== text) time.textContent = text;
    if (!time.title) time.title = new Date(timestamp).toLocaleString();
  }
}
setInterval(updateTimestamps, 1000);

// DOM patching. Existing elements are reused to preserve focus, selection and running animations.

function parseHtml(html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  return template.content;
}

const nodeKey = (node) => (node.nodeType === 1 ? node.id || node.getAttribute("href") || "" : "");

function patchElement(current, updated) {
  for (const { name } of [...current.attributes]) {
    const isUserState = name === "open" && current.nodeName === "DETAILS";
    if (!updated.hasAttribute(name) && !isUserState) current.removeAttribute(name);
  }
  for (const { name, value } of updated.attributes) {
    if (current.getAttribute(name) !== value) current.setAttribute(name, value);
  }
  // A nested panel loads its own content.
  if (!current.dataset.load) patchChildren(current, updated);
}

// Retains a run of unchanged siblings, which the server encodes as the first element and a count. Returns the new cursor.
function retainUnchanged(parent, first, count, cursor, childrenByKey) {
  for (let node = first, remaining = count; node && remaining > 0; remaining--) {
    const next = node.nextSibling;
    childrenByKey.delete(nodeKey(node));
    if (node === cursor) cursor = next;
    else parent.insertBefore(node, cursor);
    node = next;
  }
  return cursor;
}

function patchChildren(current, updated) {
  const childrenByKey = new Map([...current.children].filter(nodeKey).map((child) => [nodeKey(child), child]));
  let cursor = current.firstChild;
  for (const child of [...updated.childNodes]) {
    const key = nodeKey(child);
    const unkeyed = cursor && !nodeKey(cursor) ? cursor : null;
    const existing = key ? childrenByKey.get(key) : unkeyed;
    if (existing?.nodeName !== child.nodeName) {
      current.insertBefore(child, cursor);
      continue;
    }
    if (child.dataset?.unchanged) {
      cursor = retainUnchanged(current, existing, child.dataset.unchanged, cursor, childrenByKey);
      continue;
    }
    childrenByKey.delete(key);
    if (existing === cursor) cursor = cursor.nextSibling;
    else current.insertBefore(existing, cursor);
    if (existing.nodeType === 1) patchElement(existing, child);
    else if (existing.data !== child.data) existing.data = child.data;
  }
  while (cursor) {
    const next = cursor.nextSibling;
    cursor.remove();
    cursor = next;
  }
}

const live = find("#live");
const emit = (name) => document.dispatchEvent(new Event(name));

function applyChange(change) {
  emit("before-change");
  for (const { id, html } of change.fragments) {
    const updated = parseHtml(html).firstElementChild;
    const current = document.getElementById(id);
    if (current) patchElement(current, updated);
    else live.append(updated);
  }
  if (change.order) {
    let cursor = live.firstChild;
    for (const id of change.order) {
      const fragment = document.getElementById(id);
      if (fragment === cursor) cursor = cursor.nextSibling;
      else if (fragment) live.insertBefore(fragment, cursor);
    }
    while (cursor) {
      const next = cursor.nextSibling;
      cursor.remove();
      cursor = next;
    }
  }
  if (change.class !== undefined) live.className = change.class;
  updateTimestamps(live);
  emit("after-change");
}

// Staleness. The server reports the age of its data every second. Data is stale after two seconds without confirmation.

const STALE_AFTER_MS = 2000;
let lastSyncTime = 0;
let staleReason = "";

function updateStaleBanner() {
  const elapsed = performance.now() - lastSyncTime;
  const isStale = elapsed > STALE_AFTER_MS;
  document.body.classList.toggle("stale", isStale);
  find("#live-indicator").hidden = isStale;
  const banner = find("#stale-banner");
  banner.hidden = !isStale;
  if (!isStale) return;
  const age = Number.isFinite(elapsed) ? `is ${formatAge(Math.floor(elapsed / 1000))} old` : "may be out of date";
  banner.textContent = `This data ${age}${staleReason ? `: ${staleReason}` : ""}. Updates will resume when a manager responds.`;
}

let source;

function connect() {
  source?.close();
  // A page without live content receives only the heartbeats.
  const query = live ? { page: live.dataset.page, state: live.dataset.state } : {};
  source = new EventSource(`/live?${new URLSearchParams(query)}`);
  source.addEventListener("patch", (event) => {
    applyChange(JSON.parse(event.data));
    live.dataset.state = event.lastEventId;
  });
  source.addEventListener("heartbeat", (event) => {
    const heartbeat = JSON.parse(event.data);
    // Without live content, the page does not depend on the server's cache, which may still be loading.
    if (heartbeat.age !== null) lastSyncTime = performance.now() - heartbeat.age;
    else if (live) lastSyncTime = -Infinity;
    staleReason = heartbeat.error;
    updateStaleBanner();
  });
  source.addEventListener("resync", resync);
  source.onerror = () => {
    // The browser reconnects automatically unless the stream is closed.
    if (source.readyState === EventSource.CLOSED) setTimeout(live ? resync : connect, 1000);
  };
}

// Refetches the page and patches the DOM, preserving UI state such as expanded sections.
async function resync() {
  source.close();
  try {
    const response = await fetch(location.href);
    if (response.status === 401) return location.reload();
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    emit("before-change");
    patchElement(live, find("#live", page));
    updateTimestamps(live);
    emit("after-change");
    connect();
  } catch {
    setTimeout(resync, 1000);
  }
}

connect();
setInterval(updateStaleBanner, 250);
// Disconnect hidden tabs to save resources and because browsers limit the number of connections per server.
document.addEventListener("visibilitychange", () => (document.hidden ? source.close() : connect()));

// Panels loaded by separate requests.

async function loadPanel(panel) {
  let text;
  try {
    const url = (panel.requestedUrl = panel.dataset.load);
    const request = (panel.requestCount = (panel.requestCount ?? 0) + 1);
    const response = await fetch(url, { headers: { "x-swarm-page": pageKey() } });
    if (response.status === 401) return location.reload();
    text = await response.text();
    // A late response would bring back the buttons of an earlier state, in the place of the current ones.
    if (url !== panel.dataset.load || request < panel.shownRequest) return;
    panel.shownRequest = request;
    // The object was removed, so its controls must disappear.
    if (response.status === 404) panel.replaceChildren();
    if (response.ok) {
      patchChildren(panel, parseHtml(text));
      updateTimestamps(panel);
      panel.classList.remove("stale");
      findAll("[data-load]", panel).filter((nested) => nested.requestedUrl !== nested.dataset.load).forEach(loadPanel);
      panel.dispatchEvent(new Event("panel-loaded", { bubbles: true }));
      return;
    }
  } catch {
    text = "no response from the server";
  }
  panel.classList.add("stale");
  if (!panel.firstElementChild) panel.replaceChildren(createElement("p", { class: "muted" }, text));
}

for (const panel of findAll("[data-load]")) {
  loadPanel(panel);
  const { interval: intervalSeconds, afterChange } = panel.dataset;
  if (intervalSeconds) setInterval(() => document.hidden || loadPanel(panel), intervalSeconds * 1000);
  let debounceTimer;
  if (afterChange !== undefined) {
    document.addEventListener("after-change", () => {
      clearTimeout(debounceTimer);
      debounceTimer = setTimeout(loadPanel, 500, panel);
    });
  }
}

// Confirmation dialogs.

const CONFIRMATIONS = {
  scale: (name) => [`Scale ${name}`, "Enter the desired number of tasks.", "Scale"],
  restart: (name) => [`Restart ${name}`, "All tasks will be replaced according to the service's update configuration.", "Restart"],
  rollback: (name, value) => [
    `Roll back ${name}`,
    value ? `The service will roll back to revision ${value}.` : "The service will roll back to its previous configuration.",
    "Roll back",
  ],
  promote: (name) => [`Promote ${name}`, "The remaining steps will be skipped, and the new version will replace all tasks.", "Promote"],
  remove: (name) => [`Remove ${name}`, "The service will be deleted and its tasks stopped. Volumes are preserved.", "Remove"],
  active: (name) => [`Activate ${name}`, "The node will accept new tasks again.", "Activate"],
  pause: (name) => [`Pause ${name}`, "Existing tasks will keep running, but the node will not accept new tasks.", "Pause"],
  drain: (name) => [`Drain ${name}`, "The node will not accept new tasks. Its tasks will move if another node can take them; its page says why any cannot.", "Drain"],
};

function showToast(text, isError) {
  const toast = find("#toast");
  toast.textContent = text;
  toast.classList.toggle("danger", isError);
  toast.hidden = false;
  clearTimeout(showToast.timer);
  showToast.timer = setTimeout(() => (toast.hidden = true), isError ? 15000 : 4000);
}

// Posts a form, authenticated with the page key. Returns `[body, ok]` for the caller to display. If the change is rejected for
// its effects on data, the user can accept exactly those, and the form is posted again.
async function postForm(path, fields, accepted = "") {
  const headers = { "x-swarm-page": pageKey(), ...(accepted && { "x-swarm-accept": accepted }) };
  try {
    const response = await fetch(path, { method: "POST", headers, body: new URLSearchParams(fields) });
    const text = await response.text();
    const effects = response.headers.get("x-swarm-accept");
    if (!effects) return [text, response.ok];

    if (!(await askToAccept(text))) return ["Nothing was changed.", false];
    return postForm(path, fields, accepted ? `${accepted},${effects}` : effects);
  } catch {
    return ["no response from the server: the operation may or may not have completed", false];
  }
}

// Shows the effects of a change on data. Resolves to whether the user accepts them.
async function askToAccept(description) {
  const opener = document.activeElement;
  const effects = createElement("pre", { class: "effects" }, description);
  const isAccepted = await askConfirmation(createElement("button", { class: "danger" }), "This change affects your data",
    "Continue only if you intend the following.", "Accept and continue", effects);
  opener?.focus();
  return isAccepted;
}

// Shows a confirmation dialog for `button`, with optional extra `fields`. Resolves to whether the user confirmed.
function askConfirmation(button, title, text, confirmLabel, ...fields) {
  const isDestructive = button.classList.contains("danger");
  const dialog = createElement("dialog", { "aria-labelledby": "confirm-title" },
    createElement("form", { method: "dialog" },
      createElement("h2", { id: "confirm-title" }, title),
      createElement("p", {}, text),
      ...fields,
      createElement("div", { class: "actions" },
        createElement("button", { value: "confirm", class: isDestructive ? "danger" : "primary" }, confirmLabel),
        // Focus Cancel by default so that pressing Enter does not remove anything.
        createElement("button", { value: "cancel", formnovalidate: "", ...(isDestructive && { autofocus: "" }) }, "Cancel"))));
  document.body.append(dialog);
  dialog.showModal();
  fields[0]?.select?.();
  return new Promise((resolve) => dialog.addEventListener("close", () => {
    dialog.remove();
    button.focus();
    resolve(dialog.returnValue === "confirm");
  }));
}

async function confirmAction(button) {
  const { action, value = "" } = button.dataset;
  const { target: id, name = id } = button.closest("[data-target]").dataset;
  const replicasInput = createElement("input", { type: "number", min: 0, value, "aria-label": "Number of tasks" });
  const fields = action === "scale" ? [replicasInput] : [];
  if (!(await askConfirmation(button, ...CONFIRMATIONS[action](name, value), ...fields))) return;
  const kind = ["active", "pause", "drain"].includes(action) ? "node" : "service";
  const path = `/${kind}/${encodeURIComponent(id)}/${action}`;
  const [message, ok] = await postForm(path, { value: action === "scale" ? replicasInput.value : value });
  showToast(message, !ok);
}

document.addEventListener("click", (event) => {
  const button = event.target.closest("button[data-action], button[data-post]");
  if (button) (button.dataset.post ? postAction : confirmAction)(button);
});

// Submits a button with `data-post="URL"`. If it has a `data-confirm` text, asks for confirmation first. Afterwards, navigates
// to `data-next` or reloads the panels.
async function postAction(button) {
  const { post, confirm, title = button.textContent.replace("…", ""), next } = button.dataset;
  if (confirm && !(await askConfirmation(button, title, confirm, button.textContent.replace("…", "").trim()))) return;
  const [message, ok] = await postForm(post, {});
  if (ok && next) return navigateWithToast(next, message);
  showToast(message, !ok);
  findAll("[data-load]:not([data-once])").forEach(loadPanel);
}

function navigateWithToast(url, message) {
  sessionStorage.setItem("toast", message);
  location.assign(url);
}
if (sessionStorage.getItem("toast")) showToast(sessionStorage.getItem("toast"), false);
sessionStorage.removeItem("toast");

// Navigation.

find("#menu-button").addEventListener("click", ({ currentTarget: button }) => {
  button.ariaExpanded = button.ariaExpanded !== "true";
});

// On a phone, a row of tabs scrolls sideways.
for (const tab of findAll(".tabs [aria-current]")) tab.parentNode.scrollLeft = tab.offsetLeft - innerWidth / 2;

find("#logout").addEventListener("click", async () => {
  const [message, ok] = await postForm("/logout", {});
  if (!ok) return showToast(message, true);
  localStorage.removeItem("key");
  localStorage.removeItem("pass");
  location.assign("/login");
});

find("#theme").addEventListener("click", () => {
  const root = document.documentElement;
  const isDark = getComputedStyle(root).colorScheme === "dark"
    || (!root.dataset.theme && matchMedia("(prefers-color-scheme: dark)").matches);
  root.dataset.theme = isDark ? "light" : "dark";
  document.cookie = `theme=${root.dataset.theme}; path=/; max-age=31536000; samesite=strict`;
});

updateTimestamps();
