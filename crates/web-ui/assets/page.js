"use strict";
// Keeps a page as the cluster is. The server makes the HTML; this puts it in the place of what has changed, tells how old it is,
// and asks before anything is done.

const find = (query, from = document) => from.querySelector(query);
const findAll = (query, from = document) => [...from.querySelectorAll(query)];

// Makes an element. What is in it is always text, unless it is an element itself.
function make(name, attributes = {}, ...inside) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...inside);
  return element;
}

// The session's page key, stored by login.js. The server requires it for everything but page loads.
const pageKey = () => localStorage.getItem("key") ?? "";

// Times. The words are those of `age` in view/words.rs.

function age(seconds) {
  const passed = Math.abs(seconds);
  const words = passed < 60 ? `${passed} s`
    : passed < 3600 ? `${Math.floor(passed / 60)} min`
    : passed < 172800 ? `${Math.floor(passed / 3600)} h`
    : `${Math.floor(passed / 86400)} d`;
  return seconds < 0 ? `in ${words}` : words;
}

function tellTimes(from = document) {
  for (const time of findAll("time[datetime]", from)) {
    const at = Date.parse(time.dateTime);
    const words = age(Math.floor((Date.now() - at) / 1000));
    if (time.textContent !== words) time.textContent = words;
    if (!time.title) time.title = new Date(at).toLocaleString();
  }
}
setInterval(tellTimes, 1000);

// Parts of pages. An element that stays keeps its identity, so that focus, selection and motion survive.

function parse(html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  return template.content;
}

const keyOf = (node) => (node.nodeType === 1 ? node.id || node.getAttribute("href") || "" : "");

function become(old, next) {
  for (const { name } of [...old.attributes]) {
    const isUsers = name === "open" && old.nodeName === "DETAILS";
    if (!next.hasAttribute(name) && !isUsers) old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  fill(old, next);
}

// Of elements that are as they were, one after the other, the server names only the first, and how many they are.
function keep(parent, first, count, at, known) {
  for (let one = first, left = count; one && left > 0; left--) {
    const next = one.nextSibling;
    known.delete(keyOf(one));
    if (one === at) at = next;
    else parent.insertBefore(one, at);
    one = next;
  }
  return at;
}

function fill(old, next) {
  const known = new Map([...old.children].filter(keyOf).map((child) => [keyOf(child), child]));
  let at = old.firstChild;
  for (const child of [...next.childNodes]) {
    const key = keyOf(child);
    const here = at && !keyOf(at) ? at : null;
    const same = key ? known.get(key) : here;
    if (same?.nodeName !== child.nodeName) {
      old.insertBefore(child, at);
      continue;
    }
    if (child.dataset?.same) {
      at = keep(old, same, child.dataset.same, at, known);
      continue;
    }
    known.delete(key);
    if (same === at) at = at.nextSibling;
    else old.insertBefore(same, at);
    if (same.nodeType === 1) become(same, child);
    else if (same.data !== child.data) same.data = child.data;
  }
  while (at) {
    const rest = at.nextSibling;
    at.remove();
    at = rest;
  }
}

const live = find("#live");
const tell = (name) => document.dispatchEvent(new Event(name));

function show(change) {
  tell("before-change");
  for (const { id, html } of change.parts) {
    const next = parse(html).firstElementChild;
    const old = document.getElementById(id);
    if (old) become(old, next);
    else live.append(next);
  }
  if (change.order) {
    let at = live.firstChild;
    for (const id of change.order) {
      const part = document.getElementById(id);
      if (part === at) at = at.nextSibling;
      else if (part) live.insertBefore(part, at);
    }
    while (at) {
      const rest = at.nextSibling;
      at.remove();
      at = rest;
    }
  }
  if (change.class !== undefined) live.className = change.class;
  tellTimes(live);
  tell("after-change");
}

// How old a page is. The server says it each second; what it does not confirm for two seconds is called old.

const OLD = 2000;
let trueAt = 0;
let why = "";

function tellAge() {
  const passed = performance.now() - trueAt;
  const isOld = passed > OLD;
  document.body.classList.toggle("old", isOld);
  find("#fresh").hidden = isOld;
  const old = find("#old");
  old.hidden = !isOld;
  if (!isOld) return;
  const since = Number.isFinite(passed) ? `is ${age(Math.floor(passed / 1000))} old` : "may be old";
  old.textContent = `What you see ${since}${why ? `: ${why}` : ""}. It goes on as soon as a manager answers.`;
}

let source;

function connect() {
  source?.close();
  const { page, state } = live.dataset;
  source = new EventSource(`/live?${new URLSearchParams({ page, state })}`);
  source.addEventListener("parts", (event) => {
    show(JSON.parse(event.data));
    live.dataset.state = event.lastEventId;
  });
  source.addEventListener("beat", (event) => {
    const beat = JSON.parse(event.data);
    trueAt = beat.age === null ? -Infinity : performance.now() - beat.age;
    why = beat.why;
    tellAge();
  });
  source.addEventListener("again", begin);
  source.onerror = () => {
    // While it is not closed, the browser tries again by itself.
    if (source.readyState === EventSource.CLOSED) setTimeout(begin, 1000);
  };
}

// Loads the page anew, without losing what the user has open.
async function begin() {
  source.close();
  try {
    const answer = await fetch(location.href);
    if (answer.status === 401) return location.reload();
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    tell("before-change");
    become(live, find("#live", page));
    tellTimes(live);
    tell("after-change");
    connect();
  } catch {
    setTimeout(begin, 1000);
  }
}

if (live) {
  connect();
  setInterval(tellAge, 250);
  // A page that nobody sees costs nothing, and browsers allow few connections to one server.
  document.addEventListener("visibilitychange", () => (document.hidden ? source.close() : connect()));
}

// Parts that are asked for by themselves.

async function load(panel) {
  let text;
  try {
    const answer = await fetch(panel.dataset.load, { headers: { "x-swarm-page": pageKey() } });
    text = await answer.text();
    if (answer.ok) {
      fill(panel, parse(text));
      tellTimes(panel);
      panel.classList.remove("old");
      return;
    }
  } catch {
    text = "nobody answers";
  }
  panel.classList.add("old");
  if (!panel.firstElementChild) panel.replaceChildren(make("p", { class: "soft" }, text));
}

for (const panel of findAll("[data-load]")) {
  load(panel);
  const { every, afterChange } = panel.dataset;
  if (every) setInterval(() => document.hidden || load(panel), every * 1000);
  let soon;
  if (afterChange !== undefined) {
    document.addEventListener("after-change", () => {
      clearTimeout(soon);
      soon = setTimeout(load, 500, panel);
    });
  }
}

// Questions before something is done.

const QUESTIONS = {
  scale: (name) => [`Scale ${name}`, "How many tasks is it to have?", "Scale"],
  restart: (name) => [`Restart ${name}`, "Its tasks are replaced, as its settings for updates say.", "Restart"],
  rollback: (name, value) => [
    `Roll ${name} back`,
    value ? `It gets the settings of version ${value}.` : "It gets the settings that it had before the last change.",
    "Roll back",
  ],
  remove: (name) => [`Remove ${name}`, "Its tasks stop, and its settings are lost. Its volumes stay.", "Remove"],
  active: (name) => [`Activate ${name}`, "It takes tasks again.", "Activate"],
  pause: (name) => [`Pause ${name}`, "It keeps its tasks and takes no new ones.", "Pause"],
  drain: (name) => [`Drain ${name}`, "Its tasks move to other nodes, and it takes no new ones.", "Drain"],
};

function say(text, isError) {
  const said = find("#said");
  said.textContent = text;
  said.classList.toggle("bad", isError);
  said.hidden = false;
  clearTimeout(say.timer);
  say.timer = setTimeout(() => (said.hidden = true), isError ? 15000 : 4000);
}

// Sends a form as only pages of this server can. Whoever asks shows the answer.
async function send(path, fields) {
  const headers = { "x-swarm-page": pageKey() };
  try {
    const answer = await fetch(path, { method: "POST", headers, body: new URLSearchParams(fields) });
    return [await answer.text(), answer.ok];
  } catch {
    return ["nobody answers: it was not done, or nobody knows", false];
  }
}

function ask(button) {
  const { ask: action, value = "" } = button.dataset;
  const { of, name = of } = button.closest("[data-of]").dataset;
  const [title, text, verb] = QUESTIONS[action](name, value);
  const number = make("input", { type: "number", min: 0, value, "aria-label": "Number of tasks" });
  const dialog = make("dialog", { "aria-labelledby": "ask-title" },
    make("form", { method: "dialog" },
      make("h2", { id: "ask-title" }, title),
      make("p", {}, text),
      ...(action === "scale" ? [number] : []),
      make("div", { class: "actions" },
        make("button", { value: "yes", class: action === "remove" ? "bad" : "main" }, verb),
        // Whoever only presses Enter removes nothing.
        make("button", { value: "no", formnovalidate: "", ...(action === "remove" && { autofocus: "" }) }, "Cancel"))));
  document.body.append(dialog);
  dialog.addEventListener("close", async () => {
    dialog.remove();
    button.focus();
    if (dialog.returnValue !== "yes") return;
    const kind = ["active", "pause", "drain"].includes(action) ? "node" : "service";
    const path = `/${kind}/${encodeURIComponent(of)}/${action}`;
    const [said, isDone] = await send(path, { value: action === "scale" ? number.value : value });
    say(said, !isDone);
  });
  dialog.showModal();
  if (action === "scale") number.select();
}

document.addEventListener("click", (event) => {
  const button = event.target.closest("[data-ask]");
  if (button) ask(button);
});

find("#logout").addEventListener("click", async () => {
  const [message, isDone] = await send("/logout", {});
  if (!isDone) return say(message, true);
  localStorage.removeItem("key");
  location.assign("/login");
});

find("#theme").addEventListener("click", () => {
  const root = document.documentElement;
  const isDark = getComputedStyle(root).colorScheme === "dark"
    || (!root.dataset.theme && matchMedia("(prefers-color-scheme: dark)").matches);
  root.dataset.theme = isDark ? "light" : "dark";
  document.cookie = `theme=${root.dataset.theme}; path=/; max-age=31536000; samesite=strict`;
});

tellTimes();
