"use strict";
// Streaming log viewer. Container output is always rendered as plain text, never as HTML.

const MAX_LINES = 5000;
// ANSI escape sequences, such as colors and cursor movements.
const ANSI_ESCAPES = /\x1b(?:\[[0-9;?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[@-Z\\-_])/g;

for (const panel of findAll("[data-log]")) {
  const [output, search, follow] = [find("pre", panel), find("[type=search]", panel), find("[type=checkbox]", panel)];
  let lastEventId = "";
  let source;

  const taskName = (task) => find(`a[href="/task/${CSS.escape(task)}"]`)?.textContent ?? "";
  const matchesSearch = (line) => line.textContent.toLowerCase().includes(search.value.toLowerCase());
  const scrollToBottom = () => follow.checked && (output.scrollTop = output.scrollHeight);

  const appendLine = (line) => {
    const time = new Date(Number(BigInt(line.timestamp) / 1000000n));
    const timestamp = createElement("small", { title: time.toLocaleString() }, time.toLocaleTimeString([], { hour12: false }));
    const name = panel.dataset.log.includes("?service=") ? taskName(line.task) : "";
    const row = createElement("div", line.is_error ? { class: "error" } : {},
      timestamp, ...(name ? [createElement("b", {}, name)] : []), line.text.replace(ANSI_ESCAPES, ""));
    row.hidden = !matchesSearch(row);
    output.append(row);
  };

  const connect = () => {
    source = new EventSource(`${panel.dataset.log}&key=${pageKey()}${lastEventId ? `&after=${lastEventId}` : ""}`);
    source.addEventListener("lines", (event) => {
      const { lines = [], read_errors: readErrors = [] } = JSON.parse(event.data);
      lines.forEach(appendLine);
      for (const error of readErrors) {
        output.append(createElement("div", { class: "read-error" }, `Some logs are unavailable: ${error}`));
      }
      if (lines.length) lastEventId = event.lastEventId;
      while (output.childElementCount > MAX_LINES) output.firstChild.remove();
      scrollToBottom();
    });
    source.addEventListener("end", () => source.close());
    source.onerror = () => {
      if (source.readyState === EventSource.CLOSED && !document.hidden) setTimeout(connect, 2000);
    };
  };

  connect();
  search.addEventListener("input", () => {
    for (const line of output.children) line.hidden = !matchesSearch(line);
    scrollToBottom();
  });
  follow.addEventListener("change", scrollToBottom);
  output.addEventListener("wheel", (event) => {
    if (event.deltaY < 0) follow.checked = false;
  }, { passive: true });
  document.addEventListener("visibilitychange", () => (document.hidden ? source.close() : connect()));
}
