"use strict";
// Logs in with the file that `swarmctl client create` has made. The page signs with the key in it, and sends the signature only.

// Unlike the cookie, local storage is not shared with other ports of the host.
const storePageKey = (key) => localStorage.setItem("key", key);
// The page behind a login link carries the key.
if (document.body.dataset.pageKey) storePageKey(document.body.dataset.pageKey);

const form = document.querySelector("#login");
const said = document.querySelector("#login [role=status]");

// The texts in a tar archive, by the last parts of their names.
function texts(archive) {
  const read = (from, length) => new TextDecoder().decode(archive.subarray(from, from + length));
  const found = {};
  for (let at = 0; at + 512 <= archive.length && archive[at]; ) {
    const name = read(at, 100).split("\0")[0];
    const size = parseInt(read(at + 124, 12), 8) || 0;
    found[name.split("/").pop()] = read(at + 512, size);
    at += 512 + Math.ceil(size / 512) * 512;
  }
  return found;
}

async function sign(pem, message) {
  const der = atob(pem.replace(/-----[^-]+-----|\s/g, ""));
  const bytes = Uint8Array.from(der, (letter) => letter.charCodeAt(0));
  const key = await crypto.subtle.importKey("pkcs8", bytes, { name: "ECDSA", namedCurve: "P-256" }, false, ["sign"]);
  const text = new TextEncoder().encode(message);
  const signature = await crypto.subtle.sign({ name: "ECDSA", hash: "SHA-256" }, key, text);
  return [...new Uint8Array(signature)].map((byte) => byte.toString(16).padStart(2, "0")).join("");
}

form?.addEventListener("submit", async (event) => {
  event.preventDefault();
  try {
    const [file] = form.elements.file.files;
    const found = texts(new Uint8Array(await file.arrayBuffer()));
    if (!found["key.pem"] || !found["cert.pem"]) throw new Error("this is no file of swarmctl client create");
    const challenge = await (await fetch("/login/challenge")).text();
    const signature = await sign(found["key.pem"], `swarm login\n${location.host}\n${challenge}`);
    const body = new URLSearchParams({ certificate: found["cert.pem"], challenge, signature });
    const answer = await fetch("/login", { method: "POST", headers: { "x-swarm-page": "1" }, body });
    const key = await answer.text();
    if (!answer.ok) throw new Error(key);
    storePageKey(key);
    location.replace(location.pathname === "/login" ? "/" : location.href);
  } catch (error) {
    said.textContent = `It cannot let you in: ${error.message}.`;
  }
});
