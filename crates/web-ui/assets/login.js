"use strict";
// Login with a client file from `swarmctl client create`. The browser signs a challenge locally; the private key is never sent.

// Unlike the cookie, local storage is not shared with other ports of the host.
const storePageKey = (key) => localStorage.setItem("key", key);
// The response to a login link includes the page key.
if (document.body.dataset.pageKey) storePageKey(document.body.dataset.pageKey);

const form = document.querySelector("#login");
const statusMessage = document.querySelector("#login [role=status]");

// Returns the contents of the files in a tar archive as strings, keyed by base name.
function parseTar(archive) {
  const read = (start, length) => new TextDecoder().decode(archive.subarray(start, start + length));
  const files = {};
  for (let offset = 0; offset + 512 <= archive.length && archive[offset]; ) {
    const name = read(offset, 100).split("\0")[0];
    const size = parseInt(read(offset + 124, 12), 8) || 0;
    files[name.split("/").pop()] = read(offset + 512, size);
    offset += 512 + Math.ceil(size / 512) * 512;
  }
  return files;
}

async function sign(pem, message) {
  const der = atob(pem.replace(/-----[^-]+-----|\s/g, ""));
  const bytes = Uint8Array.from(der, (char) => char.charCodeAt(0));
  const key = await crypto.subtle.importKey("pkcs8", bytes, { name: "ECDSA", namedCurve: "P-256" }, false, ["sign"]);
  const data = new TextEncoder().encode(message);
  const signature = await crypto.subtle.sign({ name: "ECDSA", hash: "SHA-256" }, key, data);
  return [...new Uint8Array(signature)].map((byte) => byte.toString(16).padStart(2, "0")).join("");
}

form?.addEventListener("submit", async (event) => {
  event.preventDefault();
  try {
    const [file] = form.elements.file.files;
    const files = parseTar(new Uint8Array(await file.arrayBuffer()));
    if (!files["key.pem"] || !files["cert.pem"]) throw new Error("invalid file: expected a client file from swarmctl client create");
    const challenge = await (await fetch("/login/challenge")).text();
    const signature = await sign(files["key.pem"], `swarm login\n${location.host}\n${challenge}`);
    const body = new URLSearchParams({ certificate: files["cert.pem"], challenge, signature });
    const response = await fetch("/login", { method: "POST", headers: { "x-swarm-page": "1" }, body });
    const key = await response.text();
    if (!response.ok) throw new Error(key);
    storePageKey(key);
    location.replace(location.pathname === "/login" ? "/" : location.href);
  } catch (error) {
    statusMessage.textContent = `Login failed: ${error.message}.`;
  }
});
