"use strict";
// A page is displayed, and accepts input, before its deferred scripts have attached their listeners. This script blocks
// parsing, so it runs before any control exists. It holds back the events of controls and replays them once all scripts have run.
{
  // Pending event types by element. Repeated clicks on an unresponsive button are replayed once.
  const pending = new Map();
  const listeners = new AbortController();

  const holdBack = (event) => {
    // Links, checkboxes and file inputs handle clicks without a script. Pressing Enter in a form clicks its submit button.
    const target = event.type === "click" ? event.target.closest("button") : event.target;
    if (!target) return;
    event.preventDefault();
    event.stopImmediatePropagation();
    pending.set(target, (pending.get(target) ?? new Set()).add(event.type));
  };
  for (const type of ["click", "input", "change"]) {
    document.addEventListener(type, holdBack, { capture: true, signal: listeners.signal });
  }

  document.addEventListener("DOMContentLoaded", () => {
    listeners.abort();
    for (const [target, types] of pending) {
      for (const type of types) {
        if (type === "click") target.click();
        else target.dispatchEvent(new Event(type, { bubbles: true }));
      }
    }
  });
}
