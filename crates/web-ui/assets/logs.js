"use strict";
// Log viewer. The server applies the search and the time range. Container output is always rendered as plain text, never as HTML.

const MAX_LINES = 5000;
const MAX_DOWNLOAD_LINES = 200000;
const SEARCH_DELAY_MS = 300;
const MINUTE_NANOS = 60_000_000_000n;
// An end time that no line reaches, in nanoseconds. With an end time, the server does not follow the log.
const END_OF_TIME = "9000000000000000000";
// ANSI escape sequences, such as colors and cursor movements.
const ANSI_ESCAPES = /\x1b(?:\[[0-9;:?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[@-Z\\-_])/g;

const toNanos = (millis) => `${millis}000000`;
const toDate = (nanos) => new Date(Number(BigInt(nanos) / 1000000n));
const lineTime = (line) => toDate(line.timestamp);
const lineText = (line) => line.text.replace(ANSI_ESCAPES, "");
const byTime = (a, b) => Number(BigInt(a.timestamp) - BigInt(b.timestamp));

const services = [];

// Returns one of six color classes, which is the same for all tasks of a service.
function colorClass(task) {
  const service = task.replace(/[.@].*/, "");
  if (!services.includes(service)) services.push(service);
  return `color-${services.indexOf(service) % 6}`;
}

function renderLine(line) {
  const time = lineTime(line);
  const isToday = time.toDateString() === new Date().toDateString();
  const day = isToday ? "" : `${time.toLocaleDateString([], { month: "short", day: "numeric" })} `;
  return createElement("div", {},
    createElement("small", { title: time.toISOString() }, day + time.toTimeString().slice(0, 8)),
    ...(line.task ? [createElement("b", { class: colorClass(line.task) }, line.task)] : []),
    createElement("span", {}, lineText(line)));
}

function saveLines(lines, name) {
  const text = lines.map((line) => `${[lineTime(line).toISOString(), line.task, lineText(line)].filter(Boolean).join(" ")}\n`);
  const url = URL.createObjectURL(new Blob(text, { type: "text/plain" }));
  createElement("a", { href: url, download: `${name}.log` }).click();
  URL.revokeObjectURL(url);
}

class LogViewer {
  constructor(panel) {
    this.panel = panel;
    this.output = find("pre", panel);
    this.controls = Object.fromEntries(findAll("[name]", panel).map((control) => [control.name, control]));
    const { text, range, from, to, follow, download } = this.controls;

    text.addEventListener("input", () => {
      clearTimeout(this.searchTimer);
      this.searchTimer = setTimeout(() => this.restart(), SEARCH_DELAY_MS);
    });
    for (const control of [range, from, to]) control.addEventListener("change", () => this.restart());
    follow.addEventListener("change", () => this.scrollToEnd());
    download.addEventListener("click", () => this.download());
    this.output.addEventListener("wheel", (event) => (follow.checked &&= event.deltaY >= 0), { passive: true });
    this.output.addEventListener("touchmove", () => (follow.checked = false), { passive: true });
    document.addEventListener("visibilitychange", () => (document.hidden ? this.source?.close() : this.connect()));
  }

  // Returns the query parameters for the search and the time range.
  filter() {
    const { text, range, from, to } = this.controls;
    const filter = { text: text.value };
    if (range.value === "custom") {
      if (from.value) filter.after = toNanos(Date.parse(from.value));
      // The range includes the whole last minute.
      if (to.value) filter.until = String(BigInt(toNanos(Date.parse(to.value))) + MINUTE_NANOS - 1n);
    } else if (range.value) {
      filter.after = toNanos(Date.now() - range.value * 1000);
    }
    return filter;
  }

  open(filter) {
    return new EventSource(`${this.panel.dataset.log}&${new URLSearchParams({ ...filter, key: pageKey() })}`);
  }

  restart() {
    find(".custom-range", this.panel).hidden = this.controls.range.value !== "custom";
    this.query = this.filter();
    this.lines = [];
    this.readErrors = new Set();
    this.expiredBefore = 0n;
    const { after, until } = this.query;
    this.isReversed = Boolean(after && until) && BigInt(after) > BigInt(until);
    this.isComplete = this.isReversed;
    this.controls.download.disabled = this.isReversed;
    this.output.replaceChildren();
    this.showStatus();
    this.connect();
  }

  connect() {
    this.source?.close();
    clearTimeout(this.retryTimer);
    if (this.isComplete) return;

    const source = (this.source = this.open(this.query));
    source.addEventListener("lines", (event) => {
      const { lines = [], read_errors: readErrors = [] } = JSON.parse(event.data);
      for (const error of readErrors) this.readErrors.add(error);
      if (lines.length) this.add(lines);
      this.showStatus();
    });
    source.addEventListener("expired", (event) => this.addExpiry(event));
    source.addEventListener("end", () => {
      this.isComplete = true;
      source.close();
    });
    source.onerror = () => {
      if (source.readyState === EventSource.CLOSED && !document.hidden) this.retryTimer = setTimeout(() => this.connect(), 2000);
    };
  }

  // Adds sorted lines. The existing lines of a slow node arrive after the newer lines of other nodes.
  add(lines) {
    const isInOrder = !this.lines.length || byTime(this.lines.at(-1), lines[0]) <= 0;
    for (const line of lines) line.row = renderLine(line);
    this.lines = this.lines.concat(lines);
    if (!isInOrder) this.lines.sort(byTime);
    this.output.append(...(isInOrder ? lines : this.lines).map((line) => line.row));

    for (const line of this.lines.splice(0, this.lines.length - MAX_LINES)) line.row.remove();
    this.query.after = this.lines.at(-1).timestamp;
    this.scrollToEnd();
  }

  addExpiry(event) {
    const time = BigInt(JSON.parse(event.data));
    if (time > this.expiredBefore) this.expiredBefore = time;
    this.showStatus();
  }

  scrollToEnd() {
    if (this.controls.follow.checked) this.output.scrollTop = this.output.scrollHeight;
  }

  showStatus() {
    const count = this.lines.length;
    const summary = count === MAX_LINES ? `Showing the newest ${count} lines. Download the log or narrow the range to see more.` : "";
    const errors = [...this.readErrors].map((error) => `Some logs are unavailable: ${error}`);
    const status = find("[role=status]", this.panel);
    const expired = this.expiredBefore ? `Some lines from before ${toDate(this.expiredBefore).toLocaleString()} have expired.` : "";
    const reversed = this.isReversed ? "The time range ends before it starts. Swap From and To." : "";
    const text = [reversed, summary, expired, ...errors].filter(Boolean).join(" ");
    if (status.textContent !== text) status.textContent = text;
  }

  // Saves the lines that match the search and the time range, including those that the page does not show.
  download() {
    const button = this.controls.download;
    const source = this.open({ until: END_OF_TIME, ...this.filter() });
    const problems = [];
    let lines = [];
    const finish = (...problem) => {
      source.close();
      button.disabled = false;
      if (problems.push(...problem)) showToast(`Cannot download all lines: ${problems.join("; ")}`, true);
    };

    button.disabled = true;
    source.addEventListener("lines", (event) => {
      const batch = JSON.parse(event.data);
      problems.push(...(batch.read_errors ?? []));
      lines = lines.concat(batch.lines ?? []);
      if (lines.length > MAX_DOWNLOAD_LINES) finish(`more than ${MAX_DOWNLOAD_LINES} lines match, so select a shorter time range`);
    });
    source.addEventListener("expired", (event) => this.addExpiry(event));
    source.addEventListener("end", () => {
      saveLines(lines.sort(byTime), find("h1").lastChild.textContent.trim());
      finish();
    });
    source.onerror = () => finish("no response from the server");
  }
}

for (const panel of findAll("[data-log]")) new LogViewer(panel).restart();
