"use strict";
// A shell in the container of a task.

const panel = find("#terminal");
const [button, note, screen] = ["[data-open]", "p", ".screen"].map((query) => find(query, panel));

function open() {
  const style = getComputedStyle(document.documentElement);
  const colour = (name) => style.getPropertyValue(name).trim();
  const terminal = new Terminal({
    fontFamily: "ui-monospace, 'DejaVu Sans Mono', Menlo, Consolas, monospace",
    fontSize: 13,
    theme: { background: colour("--screen"), foreground: colour("--on-screen"), cursor: colour("--on-screen") },
  });
  const fit = new FitAddon.FitAddon();
  terminal.loadAddon(fit);
  button.hidden = true;
  note.hidden = false;
  note.textContent = "Alt+Q leaves the terminal, which goes on.";
  screen.hidden = false;
  terminal.open(screen);
  const scheme = location.protocol === "https:" ? "wss" : "ws";
  const socket = new WebSocket(`${scheme}://${location.host}/terminal/${panel.dataset.task}?key=${pageKey()}`);
  socket.binaryType = "arraybuffer";
  const keys = new TextEncoder();
  const size = () => socket.readyState === WebSocket.OPEN && socket.send(`${terminal.cols} ${terminal.rows}`);
  socket.onopen = () => {
    fit.fit();
    size();
    terminal.focus();
  };
  socket.onmessage = (event) => terminal.write(new Uint8Array(event.data));
  terminal.onData((typed) => socket.readyState === WebSocket.OPEN && socket.send(keys.encode(typed)));
  terminal.onResize(size);
  terminal.attachCustomKeyEventHandler((event) => {
    if (event.altKey && event.code === "KeyQ") {
      terminal.blur();
      find("a", document).focus();
      return false;
    }
    return true;
  });
  const watch = new ResizeObserver(() => fit.fit());
  watch.observe(screen);
  socket.onclose = (event) => {
    watch.disconnect();
    terminal.dispose();
    screen.hidden = true;
    button.hidden = false;
    note.textContent = event.reason || "The connection was lost.";
    button.focus();
  };
}

button.addEventListener("click", open);
