"use strict";
// Deploys a stack: first the plan is shown, then the same text can be deployed.

const form = find("#deploy");
if (form) {
  const [file, text, plan] = ["[type=file]", "textarea", "#plan"].map((query) => find(query, form));
  const deploy = find("[value=deploy]", form);

  file.addEventListener("change", async () => {
    const [chosen] = file.files;
    if (!chosen) return;
    text.value = await chosen.text();
    const name = form.elements.stack;
    if (!name.value) name.value = chosen.name.replace(/\..*$/, "").replace(/^(docker-)?compose$/, "");
    deploy.disabled = true;
  });
  form.addEventListener("input", () => (deploy.disabled = true));

  // What is wrong with the file is told with its line, and the first such line is marked.
  const tellPlaces = (said) => {
    const place = /<stdin>:(\d+)(:\d+)?/g;
    plan.textContent = said.replace(place, "line $1");
    const [first] = said.matchAll(place);
    plan.scrollIntoView({ block: "nearest" });
    if (!first) return;
    const lines = text.value.split("\n");
    const before = lines.slice(0, first[1] - 1).join("\n").length + (first[1] > 1);
    text.focus({ preventScroll: true });
    text.setSelectionRange(before, before + (lines[first[1] - 1] ?? "").length);
    text.scrollTop = (text.scrollHeight * (first[1] - 5)) / lines.length;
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
    plan.textContent = step === "deploy" ? "Deploying…" : "Trying it on a copy of the cluster…";
    const [said, isDone] = await send("/deploy", [...fields].filter(([, value]) => typeof value === "string"));
    tellPlaces(said);
    plan.classList.toggle("bad", !isDone);
    buttons[0].disabled = false;
    deploy.disabled = !isDone || step === "deploy";
    // A button that was switched off has lost the keyboard, which would begin at the top of the page.
    if (document.activeElement !== text) buttons[0].focus({ preventScroll: true });
  });
}
