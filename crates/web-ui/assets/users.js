"use strict";
// Shows the link of an invitation, which the managers return only once.

async function submitInvitation(path, fields) {
  const [body, ok] = await postForm(path, fields);
  if (!ok) return [body, false];

  // A cluster does not know its own URL until an admin has given the web UI a hostname.
  const link = location.protocol === "https:" ? body.replace("https://MANAGER:PORT", location.origin) : body;
  const input = createElement("input", { readonly: "", value: link });
  const copy = createElement("button", { type: "button" }, "Copy link");
  copy.addEventListener("click", async () => {
    await navigator.clipboard.writeText(link);
    copy.textContent = "Copied";
  });
  const dialog = createElement("dialog", { class: "form", "aria-label": "Invitation" },
    createElement("form", { method: "dialog" },
      createElement("h2", {}, `Send this link to ${fields.name}`),
      createElement("p", {}, "The link works once, for three days, and is not shown again."),
      createElement("label", { class: "stacked" }, createElement("span", {}, "Invitation link"), input),
      createElement("div", { class: "actions" }, copy, createElement("button", { class: "primary" }, "Done"))));
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  input.select();
  return [`Created an invitation for ${fields.name}`, true];
}

formSubmitters["/users/invite"] = submitInvitation;
formSubmitters["/users/reset"] = submitInvitation;
