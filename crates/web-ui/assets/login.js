"use strict";
// Signing in with a password and a second factor, an invitation or the identity provider.

// Unlike the cookie, local storage is not shared with other ports of the host.
const storePageKey = (key) => localStorage.setItem("key", key);
// The response to a login link includes the page key.
if (document.body.dataset.pageKey) storePageKey(document.body.dataset.pageKey);

const form = document.querySelector("#login");

// The fields of the earlier steps. The managers keep nothing between the steps, so each request repeats them.
let earlierFields = {};
// The page to open after single sign-on.
let requestedPage = "/";
// Whether the person who has signed in has no role, and can only open sites.
let isVisitor = false;

function showError(message) {
  form.ariaBusy = null;
  form.querySelector("[role=alert]").textContent = `${message[0].toUpperCase()}${message.slice(1)}.`;
}

const postLogin = (fields) => fetch("/login", { method: "POST", headers: { "x-swarm-page": "1" }, body: new URLSearchParams(fields) });

// Replaces the fields of the form with those of a later step, or with nothing.
function showStep(step) {
  const alert = form.querySelector("[role=alert]");
  alert.textContent = "";
  form.replaceChildren(alert, document.querySelector(`#${step}-step`)?.content.cloneNode(true) ?? "");
  form.dataset.step = step;
  form.ariaBusy = null;
  form.querySelector("input:not([readonly]), button")?.focus();
}

function askForCode(next) {
  if (!next.totp_secret) return showStep("code");
  showStep("setup");
  form.elements.new_totp_secret.value = next.totp_secret;
  if (next.qr_code) form.querySelector("#qr-code").append(new DOMParser().parseFromString(next.qr_code, "image/svg+xml").documentElement);
}

// The sign-in page is shown in place of the page that was requested, unless it was requested itself.
const isSignInPage = () => /^\/login(\/(invitation|second-factor|callback))?$/.test(location.pathname);

function enter() {
  const destination = new URL(isSignInPage() ? requestedPage : location.href, location.origin);
  if (isVisitor && destination.pathname !== "/login/site") showStep("visitor");
  else if (isSignInPage()) location.replace(requestedPage);
  else location.reload();
}

async function signIn(fields) {
  // A second request would find the invitation used, and show an error after the first has succeeded.
  if (form.ariaBusy) return;
  form.ariaBusy = "true";
  let response, text;
  try {
    response = await postLogin(fields);
    text = await response.text();
  } catch {
    return showError("no response from the server");
  }
  if (!response.ok) return showError(text);
  if (response.status === 202) {
    earlierFields = fields;
    return askForCode(JSON.parse(text));
  }

  isVisitor = !text;
  if (!isVisitor) storePageKey(text);
  localStorage.setItem("pass", response.headers.get("x-swarm-site-pass") ?? "");
  const recoveryCode = response.headers.get("x-swarm-recovery-code");
  if (recoveryCode) {
    showStep("recovery");
    form.querySelector("#recovery-code").value = recoveryCode;
  } else if (fields.set_up_second_factor) {
    // A leader of version 0.1 ignores the request.
    showError("no second factor was set up, because the cluster is being upgraded");
  } else {
    enter();
  }
}

form?.addEventListener("submit", (event) => {
  event.preventDefault();
  const fields = { ...earlierFields, ...Object.fromEntries(new FormData(form)) };
  switch (form.dataset.step) {
    case "invitation":
      if (fields.password !== form.querySelector("#repeated").value) return showError("the passwords differ");
      return signIn({ ...fields, invitation: location.hash.slice(1) });
    case "code":
      // The code of an app has 6 digits, and a recovery code has 25 characters.
      return signIn(fields.totp_code.length > 12 ? { ...fields, totp_code: "", recovery_code: fields.totp_code } : fields);
    case "recovery":
      return enter();
    default:
      return signIn(fields);
  }
});

// Says that a link no longer works before the user has chosen a password.
async function checkInvitation(invitation) {
  const response = await postLogin({ invitation }).catch(() => null);
  // A rejection can also be the result of this page's own submission.
  if (response?.status !== 403 || form.ariaBusy || form.dataset.step !== "invitation") return;
  showStep("refused");
  showError(await response.text());
  form.append(Object.assign(document.createElement("a"), { href: "/", textContent: "Go to the sign-in page" }));
}

if (form?.dataset.step === "invitation") {
  // The token is NAME.SECRET.
  form.querySelector("#invited-name").value = location.hash.slice(1).replace(/\.?[^.]*$/, "");
  checkInvitation(location.hash.slice(1));
  // A browser does not load the page again for a link that differs only in its token.
  addEventListener("hashchange", () => location.reload());
}

const base64Url = (bytes) => btoa(String.fromCharCode(...bytes)).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");

// The PKCE verifier (RFC 7636) stays in this tab. The code of someone else's attempt does not match it, so a link from another
// site cannot sign you in to that person's account.
document.querySelector("#sso")?.addEventListener("click", async () => {
  const verifier = base64Url(crypto.getRandomValues(new Uint8Array(32)));
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier));
  const challenge = base64Url(new Uint8Array(digest));
  // A path alone could start with two slashes, and so name another site.
  const page = isSignInPage() ? "/" : location.href;
  sessionStorage.setItem("sso", JSON.stringify({ verifier, state: `0.${challenge}`, page }));
  location.assign(`/login/sso?challenge=${challenge}`);
});

if (form?.dataset.step === "callback") {
  const query = new URLSearchParams(location.search);
  const attempt = JSON.parse(sessionStorage.getItem("sso"));
  sessionStorage.removeItem("sso");
  requestedPage = attempt?.page ?? "/";
  const back = form.querySelector("#back");
  back.href = requestedPage;
  if (attempt?.state !== query.get("state")) showError("this sign-in was not started in this tab");
  else if (back.dataset.failure) showError(back.dataset.failure);
  else signIn({ code: query.get("code"), verifier: attempt.verifier });
}
