"use strict";
// Sends a browser back to a route that requires sign-in, with a ticket. It runs after login.js, which shows the form and stores the pass.

async function openSite() {
  const query = new URLSearchParams(location.search);
  if (query.has("sign_out")) {
    localStorage.removeItem("pass");
    // The page is loaded again after the next sign-in.
    query.delete("sign_out");
    history.replaceState(null, "", `?${query}`);
  }

  query.set("pass", localStorage.getItem("pass") ?? "");
  const response = await fetch(location.pathname, { method: "POST", headers: { "x-swarm-page": "1" }, body: query });
  const text = await response.text();
  // The fragment of the requested URL has survived the proxy's redirect.
  if (response.ok) return location.replace(text + location.hash);

  form.hidden = false;
  if (response.status !== 401) return showError(text);
  // The managers have confirmed that this is a site of the cluster.
  document.querySelector("h1").textContent = `Sign in to ${query.get("site")}`;
}

if (location.pathname === "/login/site") {
  form.hidden = true;
  openSite().catch(() => {
    form.hidden = false;
    showError("no response from the server");
  });
}
