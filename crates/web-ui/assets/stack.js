"use strict";
// The Compose editor, and the forms for settings, variables, clones and following a repository. The forms may be loaded as panels, so events are delegated.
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

  // Submits a form that has no preview, and opens its tab of the stack, or else the overview.
  const save = async (form, button) => {
    const [message, ok] = await submit(form, button, form.getAttribute("action"));
    const path = [encodeURIComponent(form.elements.stack.value.trim()), form.dataset.tab].filter(Boolean).join("/");
    if (ok) navigateWithToast(`/stack/${path}`, message);
    else if (message) showError(form, message);
  };

  // Shows or hides the value of a variable. The page has no value until the user asks for it.
  const toggleValue = async (button) => {
    const isHidden = button.ariaExpanded === "false";
    const fields = [["stack", button.form.elements.stack.value], ["variable", button.value]];
    const [text, ok] = isHidden ? await postForm("/stacks/variable-value", fields) : ["", true];
    if (!ok) return showError(button.form, text);
    button.nextElementSibling.textContent = text;
    button.ariaExpanded = String(isHidden);
    button.textContent = isHidden ? "Hide" : "Show";
  };
  document.addEventListener("click", ({ target }) => target.matches(".show-variable") && toggleValue(target));

  // Editor.

  let hasUnsavedChanges = false;
  addEventListener("beforeunload", (event) => hasUnsavedChanges && event.preventDefault());

  const files = () => findAll("#files .file");
  const fileName = (file) => find("[name=name]", file).value.trim();

  // Highlighting. The text area is transparent, and lies on a colored copy of its text.

  const MAX_HIGHLIGHTED_LINES = 5000;
  const KEY = /^(\s*(?:- +)*)([^\s#"'{[][^\s]*|"[^"]*")(?=:(?:\s|$))/;
  const TOKEN = /(?<comment>(?<=^|\s)#.*)|(?<string>(?<=^|[\s[{,])(?:"(?:[^"\\]|\\.)*"|'[^']*'))|\$\$|(?<placeholder>\$\{[^}]*\}|\$\w+)/g;

  const highlightLine = (text) => {
    const [start = "", indentation = "", key] = text.match(KEY) ?? [];
    const line = createElement("div", {}, indentation);
    if (key) line.append(createElement("span", { class: "yaml-key" }, key));

    const rest = text.slice(start.length);
    let offset = 0;
    for (const { 0: token, index, groups } of rest.matchAll(TOKEN)) {
      const kind = Object.keys(groups).find((name) => groups[name]);
      line.append(rest.slice(offset, index), kind ? createElement("span", { class: `yaml-${kind}` }, token) : token);
      offset = index + token.length;
    }
    line.append(rest.slice(offset));
    return line;
  };

  // Renders only the lines that have changed, which also removes their error messages.
  const updateHighlight = (file, lines) => {
    const copy = find(".highlight", file);
    const shown = lines.length > MAX_HIGHLIGHTED_LINES ? [] : lines;
    const previous = [...copy.children];
    shown.forEach((text, index) => {
      if (!previous[index]) copy.append(highlightLine(text));
      else if (previous[index].textContent !== text) previous[index].replaceWith(highlightLine(text));
    });
    for (const line of previous.slice(shown.length)) line.remove();
  };

  document.addEventListener("scroll", ({ target }) => {
    if (target.matches?.("#files textarea")) target.previousElementSibling.style.setProperty("--scroll", `${target.scrollLeft}px`);
  }, true);

  // The text area grows with its content, so the line numbers need no scrolling.
  const updateGutter = (file) => {
    const [editor, gutter] = [find("textarea", file), find(".gutter", file)];
    const lines = editor.value.split("\n");
    const count = lines.length;
    updateHighlight(file, lines);
    editor.rows = Math.max(count + 1, files().length > 1 ? 8 : 16);
    editor.ariaLabel = `Contents of ${fileName(file) || "the new file"}`;
    while (gutter.childElementCount > count) gutter.lastChild.remove();
    while (gutter.childElementCount < count) gutter.append(createElement("div", {}, gutter.childElementCount + 1));
  };
  const updateGutters = () => files().forEach(updateGutter);
  document.addEventListener("panel-loaded", ({ target }) => find("#files", target) && updateGutters());
  updateGutters();
  // After Back and Forward, the browser restores the text without an input event.
  addEventListener("pageshow", () => setTimeout(updateGutters));

  const addFile = () => {
    find("#files").append(find("#file-template").content.cloneNode(true));
    return files().at(-1);
  };

  // Unlike `Blob.text`, a `FileReader` honors the byte order mark of UTF-16.
  const readText = (source) => new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result);
    reader.onerror = () => reject(reader.error);
    reader.readAsText(source);
  });

  // An upload replaces the file with the same name, or an empty file.
  const upload = async (input) => {
    for (const source of input.files) {
      const sameName = files().find((file) => fileName(file).split("/").pop() === source.name);
      const file = sameName ?? files().find((file) => !find("textarea", file).value) ?? addFile();
      if (!sameName) {
        find("[name=name]", file).value = source.name;
        find("select", file).value = /\.ya?ml$/.test(source.name) ? "compose" : "referenced";
      }
      find("textarea", file).value = await readText(source);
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

  // The inputs of the settings form, by the keys that they set in a service.
  const SETTING_KEYS = { image: /^image$/, replicas: /^(deploy\.replicas|scale)$/, domain: /^(deploy\.)?x-http/, cpus: /cpus$/, memory: /(memory|mem_limit)$/ };

  // Marks the input that has caused an error in the edited file, and returns the error with its label.
  const markSetting = (form, error) => {
    const [, service, key, problem] = error.match(/^services\.([^.]+)\.(\S+): (.*)/) ?? [];
    const name = key && Object.keys(SETTING_KEYS).find((candidate) => SETTING_KEYS[candidate].test(key));
    const input = name && find(`.service-settings [name=${name}]`, form);
    if (!input || !form.elements.service.value.endsWith(service)) return null;
    input.ariaInvalid = "true";
    input.addEventListener("input", () => (input.ariaInvalid = null), { once: true });
    return `${input.labels[0].firstChild.textContent}: ${problem}`;
  };

  // Lists the errors. Each error that starts with a source position is also shown at its line, and links to its line.
  const showEditorErrors = (form, text) => {
    const rows = text.trim().split("\n").map((message) => {
      const [, name, line, rest] = message.match(/^(.+?):(\d+)(?::\d+)?: (.*)/) ?? [];
      const file = files().find((candidate) => fileName(candidate) === name);
      if (!file) return createElement("p", {}, markSetting(form, rest ?? "") ?? message);
      find(".gutter", file).children[line - 1]?.classList.add("error");
      find(".highlight", file).children[line - 1]?.setAttribute("data-error", rest);
      const link = createElement("button", { type: "button", class: "link" }, `${name}, line ${line}`);
      link.addEventListener("click", () => selectLine(file, Number(line)));
      return createElement("p", {}, link, `: ${rest}`);
    });
    showError(form, ...rows);
    find("[role=alert] .link", form)?.click();
    find("[aria-invalid]", form)?.focus();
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
    for (const line of findAll(".highlight [data-error]")) line.removeAttribute("data-error");
    if (!ok) return showEditorErrors(form, text);
    find("#preview").replaceChildren(parseHtml(text));
    // The preview contains the token that the server requires for the deployment.
    for (const action of findAll("#deploy-button, #rehearse-button")) action.hidden = !find("#preview [name=preview]");
    // The report of a rehearsal applies only to the files that it has run.
    find("#rehearsal")?.setAttribute("hidden", "");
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

  // The response to the form of a template is the editor, or the questions that precede it.
  const openTemplate = async (form, button) => {
    const [text, ok] = await submit(form, button, form.getAttribute("action"));
    if (text === undefined) return;
    if (!ok) return showError(form, text);
    showError(form);
    const step = parseHtml(text);
    if (!find("#editor", step)) return find("#consent").replaceChildren(step);
    form.replaceWith(step);
    updateGutters();
    find("#edit-step [type=submit]").focus({ preventScroll: true });
  };

  const rehearse = async (form, button) => {
    if (button.ariaBusy) return;
    const [report, copies] = find("#rehearsal").children;
    const show = (text, style) => {
      report.textContent = text;
      report.className = `notice ${style}`;
      report.scrollIntoView({ block: "nearest" });
    };
    find("#rehearsal").hidden = false;
    show("Copying the data, and starting this version on a temporary clone. Keep this page open.", "");

    copies.dataset.load = `/panel/progress/${encodeURIComponent(form.elements.stack.value.trim())}`;
    const timer = setInterval(loadPanel, 1000, copies);
    const [text, ok] = await submit(form, button, "/stacks/rehearse");
    clearInterval(timer);
    delete copies.dataset.load;
    copies.replaceChildren();
    show(text, ok ? "" : "danger");
  };

  document.addEventListener("submit", (event) => {
    const handler = { clone: save, follow: save, variables: save, template: openTemplate, editor: preview }[event.target.id];
    if (!handler) return;
    event.preventDefault();
    handler(event.target, find("[type=submit]", event.target));
  });

  document.addEventListener("click", ({ target }) => {
    const button = target.closest("#editor button");
    if (button?.id === "deploy-button") deploy(button.form, button);
    if (button?.id === "rehearse-button") rehearse(button.form, button);
    if (button?.id === "back-button") showStep(false);
    if (button?.id === "upload-button") find("#upload").click();
    if (button?.id === "add-button") find("input", addFile()).focus();
    if (button?.matches(".remove-file")) {
      button.closest(".file").remove();
      find("#add-button").focus();
    }
    if (button?.id === "add-row-button") {
      find("#environment").append(find("#row-template").content.cloneNode(true));
      findAll("#environment input").at(-1).focus();
    }
    if (button?.matches(".remove-row")) {
      button.closest(".variable").remove();
      find("#add-row-button").focus();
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
