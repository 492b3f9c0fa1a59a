"use strict";
// Object pages: list filters, forms in dialogs, and panel reloads.

// The filter is stored in the URL, so that it survives a reload.
const listFilter = find("#list-filter");

// Returns the text of a row without its buttons and forms.
const rowText = (row) => findAll("th, td:not(.row-actions)", row).map((cell) => cell.textContent).join(" ").toLowerCase();

function applyListFilter() {
  const words = listFilter.value.toLowerCase().split(/\s+/).filter(Boolean);
  const rows = findAll("table.objects tbody tr");
  for (const row of rows) {
    const text = words.length ? rowText(row) : "";
    row.hidden = !words.every((word) => text.includes(word));
  }
  const count = rows.filter((row) => !row.hidden).length;
  find("#list-count").textContent = words.length ? `${count} of ${rows.length} shown` : "";
}

function urlWithParameter(name, value) {
  const url = new URL(location.href);
  if (value) url.searchParams.set(name, value);
  else url.searchParams.delete(name);
  return url;
}

if (listFilter) {
  listFilter.value ||= new URLSearchParams(location.search).get("q") ?? "";
  listFilter.addEventListener("input", () => {
    history.replaceState(null, "", urlWithParameter("q", listFilter.value));
    applyListFilter();
  });
  for (const name of ["panel-loaded", "after-change"]) document.addEventListener(name, applyListFilter);
  applyListFilter();
}

document.addEventListener("change", ({ target }) => {
  if (target.matches("[data-node-filter]")) location.assign(urlWithParameter("node", target.value));
});

// Forms.

const toHex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");

// Returns the fields of a form. Text or a file for a secret or config is sent hex-encoded, which preserves binary data.
async function formFields(form) {
  const fields = Object.fromEntries(new FormData(form));
  const editor = find("[data-content]", form);
  if (!editor) return fields;
  const input = find("[type=file]", form);
  const text = "crlf" in editor.dataset ? editor.value.replaceAll("\n", "\r\n") : editor.value;
  const content = input.files[0] ?? new Blob([text]);
  if (content.size > input.dataset.limit) throw new Error(`the content exceeds the limit of ${input.dataset.limit} bytes`);
  return { ...fields, data: toHex(new Uint8Array(await content.arrayBuffer())) };
}

// Functions that replace `postForm` for a form's action.
const formSubmitters = {};

async function submitDialog(dialog, form) {
  const [submit, alert] = [find(".actions button", form), find("[role=alert]", form)];
  const path = form.getAttribute("action");
  if (submit.ariaDisabled === "true") return;
  // Unlike `disabled`, this retains the focus.
  submit.ariaDisabled = "true";
  alert.hidden = true;
  const send = async () => (formSubmitters[path] ?? postForm)(path, await formFields(form));
  const [message, ok] = await send().catch((error) => [error.message, false]);
  submit.ariaDisabled = null;
  findAll("[data-load]:not([data-once])").forEach(loadPanel);
  if (ok || !dialog.open) {
    dialog.close();
    return showToast(message, !ok);
  }
  // The dialog remains open, so that the input can be corrected.
  alert.textContent = message;
  alert.hidden = false;
}

// Shows a copy of the form that follows `button`. Panel reloads do not affect the copy.
function openForm(button) {
  const form = button.nextElementSibling.cloneNode(true);
  form.hidden = false;
  const dialog = createElement("dialog", { class: "form", "aria-label": find("h2", form).textContent }, form);
  find("[data-cancel]", form).addEventListener("click", () => dialog.close());
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    submitDialog(dialog, form);
  });
  dialog.addEventListener("close", () => {
    dialog.remove();
    button.focus();
  });
  document.body.append(dialog);
  dialog.showModal();
  // Pressing Enter must not confirm a destructive action by accident.
  if (button.classList.contains("danger")) find("[data-cancel]", form).focus();
}

document.addEventListener("click", ({ target }) => {
  if (target.matches("[data-form]")) openForm(target);
  if (target.matches("[data-reload]")) {
    const panel = target.closest("[data-load]");
    panel.replaceChildren();
    loadPanel(panel);
  }
});

document.addEventListener("submit", (event) => {
  const { open: prefix } = event.target.dataset;
  if (!prefix) return;
  event.preventDefault();
  location.assign(prefix + encodeURIComponent(find("input", event.target).value.trim()));
});
