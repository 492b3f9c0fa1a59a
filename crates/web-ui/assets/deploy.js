"use strict";
// Stack deployment form. The Deploy button is enabled only after a successful dry run of the current input.

const form = find("#deploy");
if (form) {
  const [fileInput, editor, plan] = ["[type=file]", "textarea", "#plan"].map((selector) => find(selector, form));
  const deployButton = find("[value=deploy]", form);

  fileInput.addEventListener("change", async () => {
    const [file] = fileInput.files;
    if (!file) return;
    editor.value = await file.text();
    const nameInput = form.elements.stack;
    if (!nameInput.value) nameInput.value = file.name.replace(/\..*$/, "").replace(/^(docker-)?compose$/, "");
    deployButton.disabled = true;
  });
  form.addEventListener("input", () => (deployButton.disabled = true));

  // Displays the server output with source positions as line numbers, and selects the first reported line in the editor.
  const showOutput = (output) => {
    const positionPattern = /<stdin>:(\d+)(:\d+)?/g;
    plan.textContent = output.replace(positionPattern, "line $1");
    const [match] = output.matchAll(positionPattern);
    plan.scrollIntoView({ block: "nearest" });
    if (!match) return;
    const lines = editor.value.split("\n");
    const offset = lines.slice(0, match[1] - 1).join("\n").length + (match[1] > 1);
    editor.focus({ preventScroll: true });
    editor.setSelectionRange(offset, offset + (lines[match[1] - 1] ?? "").length);
    editor.scrollTop = (editor.scrollHeight * (match[1] - 5)) / lines.length;
  };

  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const step = event.submitter.value;
    const fields = new FormData(form);
    fields.set("step", step);
    fields.delete("");
    const buttons = findAll("button", form);
    buttons.forEach((button) => (button.disabled = true));
    plan.hidden = false;
    plan.textContent = step === "deploy" ? "Deploying…" : "Simulating the deployment…";
    const [output, ok] = await postForm("/deploy", [...fields].filter(([, value]) => typeof value === "string"));
    showOutput(output);
    plan.classList.toggle("danger", !ok);
    buttons[0].disabled = false;
    deployButton.disabled = !ok || step === "deploy";
    // Disabling a button removes its focus. Restore focus so that keyboard navigation does not restart at the top of the page.
    if (document.activeElement !== editor) buttons[0].focus({ preventScroll: true });
  });
}
