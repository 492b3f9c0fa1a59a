"use strict";
// Logs that follow. What a container writes is text, whatever it is.

const LINES = 5000;
// Colours and cursor movements that programs write for terminals.
const CODES = /\x1b(?:\[[0-9;?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\)|[@-Z\\-_])/g;

for (const panel of findAll("[data-log]")) {
  const [text, search, follow] = [find("pre", panel), find("[type=search]", panel), find("[type=checkbox]", panel)];
  let last = "";
  let source;

  const nameOf = (task) => find(`a[href="/task/${CSS.escape(task)}"]`)?.textContent ?? "";
  const fits = (line) => line.textContent.toLowerCase().includes(search.value.toLowerCase());
  const down = () => follow.checked && (text.scrollTop = text.scrollHeight);

  const put = (line) => {
    const time = new Date(Number(BigInt(line.at) / 1000000n));
    const clock = make("small", { title: time.toLocaleString() }, time.toLocaleTimeString([], { hour12: false }));
    const name = panel.dataset.log.startsWith("task=") ? "" : nameOf(line.task);
    const shown = make("div", line.is_error ? { class: "error" } : {},
      clock, ...(name ? [make("b", {}, name)] : []), line.text.replace(CODES, ""));
    shown.hidden = !fits(shown);
    text.append(shown);
  };

  const connect = () => {
    source = new EventSource(`/log?${panel.dataset.log}&key=${pageKey()}${last ? `&after=${last}` : ""}`);
    source.addEventListener("lines", (event) => {
      const { lines = [], gaps = [] } = JSON.parse(event.data);
      lines.forEach(put);
      for (const gap of gaps) text.append(make("div", { class: "gap" }, `Not everything can be read: ${gap}`));
      if (lines.length) last = event.lastEventId;
      while (text.childElementCount > LINES) text.firstChild.remove();
      down();
    });
    source.addEventListener("end", () => source.close());
    source.onerror = () => {
      if (source.readyState === EventSource.CLOSED && !document.hidden) setTimeout(connect, 2000);
    };
  };

  connect();
  search.addEventListener("input", () => {
    for (const line of text.children) line.hidden = !fits(line);
    down();
  });
  follow.addEventListener("change", down);
  text.addEventListener("wheel", (event) => {
    if (event.deltaY < 0) follow.checked = false;
  }, { passive: true });
  document.addEventListener("visibilitychange", () => (document.hidden ? source.close() : connect()));
}
