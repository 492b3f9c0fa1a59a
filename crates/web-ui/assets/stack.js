"use strict";
// The Compose editor and the form for following a repository. The forms may be loaded as panels, so events are delegated.
{
  const showError = (form, ...content) => {
    const alert = find("[role=alert]", form);
    alert.hidden = content.length === 0;
    alert.replaceChildren(...content);
    if (content.length) alert.scrollIntoView({ block: "nearest" });
  };

  // Posts a form while its button shows progress. Disabling the button would remove its focus.
  const submit = async (form, button, path, extraFields = []) => {
    if (button.ariaBusy) return [];
    button.ariaBusy = "true";
    const fields = [...new FormData(form)].filter(([, value]) => typeof value === "string");
    const response = await postForm(path, [...fields, ...extraFields]);
    button.ariaBusy = null;
    return response;
  };

  const followRepository = async (form, button) => {
    const [message, ok] = await submit(form, button, form.getAttribute("action"));
    if (ok) navigateWithToast(`/stack/${encodeURIComponent(form.elements.stack.value.trim())}/git`, message);
    else if (message) showError(form, message);
  };

  // Editor.

  let hasUnsavedChanges = false;
  addEventListener("beforeunload", (event) => hasUnsavedChanges && event.preventDefault());

  const files = () => findAll("#files .file");
  const fileName = (file) => find("[name=name]", file).value.trim();

  // The text area grows with its content, so the line numbers need no scrolling.
  const updateGutter = (file) => {
    const [editor, gutter] = [find("textarea", file), find(".gutter", file)];
    const count = editor.value.split("\n").length;
    editor.rows = Math.max(count + 1, files().length > 1 ? 8 : 16);
    editor.ariaLabel = `Contents of ${fileName(file) || "the new file"}`;
    while (gutter.childElementCount > count) gutter.lastChild.remove();
    while (gutter.childElementCount < count) gutter.append(createElement("div", {}, gutter.childElementCount + 1));
  };
  const updateGutters = () => files().forEach(updateGutter);
  document.addEventListener("panel-loaded", ({ target }) => find("#files", target) && updateGutters());
  updateGutters();

  const addFile = () => {
    find("#files").append(find("#file-template").content.cloneNode(true));
    return files().at(-1);
  };

  // An upload replaces the file with the same name, or an empty file.
  const upload = async (input) => {
    for (const source of input.files) {
      const sameName = files().find((file) => fileName(file).split("/").pop() === source.name);
      const file = sameName ?? files().find((file) => !find("textarea", file).value) ?? addFile();
      if (!sameName) {
        find("[name=name]", file).value = source.name;
        find("select", file).value = /\.ya?ml$/.test(source.name) ? "compose" : "referenced";
      }
      find("textarea", file).value = await source.text();
    }
    input.value = "";
    updateGutters();
  };

  const selectLine = (file, line) => {
    const editor = find("textarea", file);
    const lines = editor.value.split("\n");
    const offset = lines.slice(0, line - 1).join("\n").length + (line > 1);
    editor.focus({ preventScroll: true });
    editor.setSelectionRange(offset, offset + (lines[line - 1] ?? "").length);
    find(".gutter", file).children[line - 1]?.scrollIntoView({ block: "center" });
  };

  // Lists the errors. Each error that starts with a source position is marked in the gutter, and links to its line.
  const showEditorErrors = (form, text) => {
    const rows = text.trim().split("\n").map((message) => {
      const [, name, line, rest] = message.match(/^(.+?):(\d+)(?::\d+)?: (.*)/) ?? [];
      const file = files().find((candidate) => fileName(candidate) === name);
      if (!file) return createElement("p", {}, message);
      find(".gutter", file).children[line - 1]?.classList.add("error");
      const link = createElement("button", { type: "button", class: "link" }, `${name}, line ${line}`);
      link.addEventListener("click", () => selectLine(file, Number(line)));
      return createElement("p", {}, link, `: ${rest}`);
    });
    showError(form, ...rows);
    find("[role=alert] .link", form)?.click();
  };

  const showStep = (isPreview) => {
    find("#edit-step").hidden = isPreview;
    find("#preview-step").hidden = !isPreview;
    find(isPreview ? "#preview-step h2" : "#edit-step [type=submit]").focus();
  };

  const preview = async (form, button) => {
    const [text, ok] = await submit(form, button, "/stacks/preview");
    if (text === undefined) return;
    showError(form);
    for (const line of findAll(".gutter .error")) line.classList.remove("error");
    if (!ok) return showEditorErrors(form, text);
    find("#preview").replaceChildren(parseHtml(text));
    // The preview contains the token that the server requires for the deployment.
    find("#deploy-button").hidden = !find("#preview [name=preview]");
    showStep(true);
  };

  const deploy = async (form, button) => {
    const [message, ok] = await submit(form, button, "/stacks/deploy");
    if (message === undefined) return;
    if (!ok) {
      showStep(false);
      return showEditorErrors(form, message);
    }
    hasUnsavedChanges = false;
    navigateWithToast(`/stack/${encodeURIComponent(form.elements.stack.value.trim())}`, message);
  };

  document.addEventListener("submit", (event) => {
    const handler = { follow: followRepository, editor: preview }[event.target.id];
    if (!handler) return;
    event.preventDefault();
    handler(event.target, find("[type=submit]", event.target));
  });

  document.addEventListener("click", ({ target }) => {
    const button = target.closest("#editor button");
    if (button?.id === "deploy-button") deploy(button.form, button);
    if (button?.id === "back-button") showStep(false);
    if (button?.id === "upload-button") find("#upload").click();
    if (button?.id === "add-button") find("input", addFile()).focus();
    if (button?.matches(".remove-file")) {
      button.closest(".file").remove();
      find("#add-button").focus();
    }
    if (button) updateGutters();
  });

  document.addEventListener("input", ({ target }) => {
    hasUnsavedChanges ||= target.closest("#editor") !== null;
    const file = target.closest("#files .file");
    if (file) updateGutter(file);
  });
  document.addEventListener("change", ({ target }) => target.id === "upload" && upload(target));

  // Enter keeps the indentation. Tab is left to keyboard navigation.
  document.addEventListener("keydown", (event) => {
    const editor = event.target;
    if (event.key !== "Enter" || event.isComposing || !editor.matches("#files textarea")) return;
    const line = editor.value.slice(0, editor.selectionStart).split("\n").pop();
    const indentation = line.match(/^ */)[0] + (line.endsWith(":") ? "  " : "");
    // Unlike an assignment, this command can be undone.
    if (document.execCommand("insertText", false, `\n${indentation}`)) event.preventDefault();
  });
}
