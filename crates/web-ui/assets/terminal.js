"use strict";
// Interactive shell in a container.

const panel = find("#terminal");
const [button, statusMessage, screen] = ["[data-open]", "p", ".screen"].map((selector) => panel && find(selector, panel));

// Removes the terminal of the previous shell, whose output stays on the screen until the next one opens.
let disposePrevious;

function openTerminal() {
  disposePrevious?.();
  const style = getComputedStyle(document.documentElement);
  const color = (name) => style.getPropertyValue(name).trim();
  const terminal = new Terminal({
    fontFamily: "ui-monospace, 'DejaVu Sans Mono', Menlo, Consolas, monospace",
    fontSize: 13,
    theme: { background: color("--terminal-bg"), foreground: color("--terminal-text"), cursor: color("--terminal-text") },
  });
  const fitAddon = new FitAddon.FitAddon();
  terminal.loadAddon(fitAddon);
  button.hidden = true;
  statusMessage.hidden = false;
  statusMessage.textContent = "Press Alt+Q to move focus out of the terminal. The session remains open.";
  screen.hidden = false;
  terminal.open(screen);
  const scheme = location.protocol === "https:" ? "wss" : "ws";
  const socket = new WebSocket(`${scheme}://${location.host}${panel.dataset.path}?key=${pageKey()}`);
  socket.binaryType = "arraybuffer";
  const encoder = new TextEncoder();
  const sendSize = () => socket.readyState === WebSocket.OPEN && socket.send(`${terminal.cols} ${terminal.rows}`);
  // Input that is typed while the socket connects is sent once it is open.
  const earlyInput = [];
  terminal.focus();
  socket.onopen = () => {
    fitAddon.fit();
    sendSize();
    for (const data of earlyInput.splice(0)) socket.send(data);
  };
  socket.onmessage = (event) => terminal.write(new Uint8Array(event.data));
  terminal.onData((input) => {
    if (socket.readyState === WebSocket.OPEN) socket.send(encoder.encode(input));
    else if (socket.readyState === WebSocket.CONNECTING) earlyInput.push(encoder.encode(input));
  });
  terminal.onResize(sendSize);
  terminal.attachCustomKeyEventHandler((event) => {
    if (event.altKey && event.code === "KeyQ") {
      terminal.blur();
      find("a", document).focus();
      return false;
    }
    // After the exit, Tab moves the focus again.
    return socket.readyState !== WebSocket.CLOSED;
  });
  const observer = new ResizeObserver(() => fitAddon.fit());
  observer.observe(screen);
  socket.onclose = (event) => {
    terminal.options.disableStdin = true;
    disposePrevious = () => {
      observer.disconnect();
      terminal.dispose();
    };
    button.hidden = false;
    statusMessage.textContent = event.reason || "Connection lost.";
    button.focus();
  };
}

// The panel is missing if the user may not open a shell.
button?.addEventListener("click", openTerminal);
