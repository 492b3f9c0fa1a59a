"use strict";
// Signing in with a password, an invitation or the identity provider.

// Unlike the cookie, local storage is not shared with other ports of the host.
const storePageKey = (key) => localStorage.setItem("key", key);
// The response to a login link includes the page key.
if (document.body.dataset.pageKey) storePageKey(document.body.dataset.pageKey);

const form = document.querySelector("#login");

// The token of an invitation is NAME.SECRET.
if (form?.dataset.step === "invitation") form.querySelector("#invited-name").value = location.hash.slice(1).replace(/\.?[^.]*$/, "");

function showError(message) {
  form.ariaBusy = null;
  form.querySelector("[role=alert]").textContent = `${message[0].toUpperCase()}${message.slice(1)}.`;
}

async function signIn(fields) {
  // A second request would find the invitation used, and show an error after the first has succeeded.
  if (form.ariaBusy) return;
  form.ariaBusy = "true";
  try {
    const body = new URLSearchParams(fields);
    const response = await fetch("/login", { method: "POST", headers: { "x-swarm-page": "1" }, body });
    const text = await response.text();
    if (!response.ok) return showError(text);
    storePageKey(text);
  } catch {
    return showError("no response from the server");
  }
  // The sign-in page is shown in place of the page that was requested.
  if (location.pathname.startsWith("/login")) location.replace("/");
  else location.reload();
}

form?.addEventListener("submit", (event) => {
  event.preventDefault();
  const fields = Object.fromEntries(new FormData(form));
  if (form.dataset.step !== "invitation") return signIn(fields);
  if (fields.password !== form.querySelector("#repeated").value) return showError("the passwords differ");
  signIn({ ...fields, invitation: location.hash.slice(1) });
});

const base64Url = (bytes) => btoa(String.fromCharCode(...bytes)).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");

// The PKCE verifier (RFC 7636) stays in this tab. The code of someone else's attempt does not match it, so a link from another
// site cannot sign you in to that person's account.
document.querySelector("#sso")?.addEventListener("click", async () => {
  const verifier = base64Url(crypto.getRandomValues(new Uint8Array(32)));
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier));
  const challenge = base64Url(new Uint8Array(digest));
  sessionStorage.setItem("sso", JSON.stringify({ verifier, state: `0.${challenge}` }));
  location.assign(`/login/sso?challenge=${challenge}`);
});

if (form?.dataset.step === "callback") {
  const query = new URLSearchParams(location.search);
  const attempt = JSON.parse(sessionStorage.getItem("sso"));
  sessionStorage.removeItem("sso");
  if (attempt && attempt.state === query.get("state")) signIn({ code: query.get("code"), verifier: attempt.verifier });
  else showError("this sign-in was not started in this tab");
}
