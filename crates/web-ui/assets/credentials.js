"use strict";
// Creates a client. The key is generated in the browser and written to the downloaded context file; it is never sent.

const utf8 = (text) => new TextEncoder().encode(text);

// Encodes an ASN.1 value of less than 256 bytes in DER.
function der(tag, ...parts) {
  const content = parts.flatMap((part) => [...part]);
  return [tag, ...(content.length < 128 ? [] : [0x81]), content.length, ...content];
}

// Encodes an unsigned big-endian number as an ASN.1 integer.
function derInteger(bytes) {
  const digits = bytes.subarray(bytes.findIndex((byte) => byte !== 0));
  return der(0x02, digits[0] & 0x80 ? [0] : [], digits);
}

const SEQUENCE = 0x30;
const ECDSA_WITH_SHA256 = der(SEQUENCE, der(0x06, [0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02]));

// Returns a certificate signing request (RFC 2986) without a subject or attributes, which the managers choose.
async function signingRequest({ publicKey, privateKey }) {
  const keyInfo = new Uint8Array(await crypto.subtle.exportKey("spki", publicKey));
  const info = Uint8Array.from(der(SEQUENCE, der(0x02, [0]), der(SEQUENCE), keyInfo, der(0xa0)));
  const raw = new Uint8Array(await crypto.subtle.sign({ name: "ECDSA", hash: "SHA-256" }, privateKey, info));
  const signature = der(SEQUENCE, derInteger(raw.subarray(0, 32)), derInteger(raw.subarray(32)));
  return der(SEQUENCE, info, ECDSA_WITH_SHA256, der(0x03, [0], signature));
}

async function privateKeyPem(key) {
  const base64 = btoa(String.fromCharCode(...new Uint8Array(await crypto.subtle.exportKey("pkcs8", key))));
  const label = "PRIVATE KEY";
  return `-----BEGIN ${label}-----\n${base64.match(/.{1,64}/g).join("\n")}\n-----END ${label}-----\n`;
}

const TAR_BLOCK = 512;

// Returns the header, content and padding of a ustar entry with mode 0600.
function tarEntry(path, text) {
  const content = utf8(text);
  const header = new Uint8Array(TAR_BLOCK);
  const octal = (value, width) => value.toString(8).padStart(width, "0");
  const fields = {
    0: path, 100: octal(0o600, 7), 108: octal(0, 7), 116: octal(0, 7), 124: octal(content.length, 11), 136: octal(0, 11),
    // The checksum is computed with spaces in its place.
    148: " ".repeat(8), 156: "0", 257: "ustar", 263: "00",
  };
  for (const [offset, value] of Object.entries(fields)) header.set(utf8(value), Number(offset));
  header.set(utf8(`${octal(header.reduce((sum, byte) => sum + byte, 0), 6)}\0`), 148);
  return [header, content, new Uint8Array((TAR_BLOCK - (content.length % TAR_BLOCK)) % TAR_BLOCK)];
}

formSubmitters["/clients/create"] = async (path, fields) => {
  const keys = await crypto.subtle.generateKey({ name: "ECDSA", namedCurve: "P-256" }, true, ["sign"]);
  const key = await privateKeyPem(keys.privateKey);
  const [body, ok] = await postForm(path, { ...fields, csr: toHex(await signingRequest(keys)) });
  if (!ok) return [body, false];
  const entries = JSON.parse(body).flatMap(([name, text]) => tarEntry(name, name.endsWith("/key.pem") ? key : text));
  const href = URL.createObjectURL(new Blob([...entries, new Uint8Array(2 * TAR_BLOCK)], { type: "application/octet-stream" }));
  const download = `${fields.name}.dockercontext`;
  createElement("a", { href, download }).click();
  return [`Created client ${fields.name} and downloaded ${download}`, true];
};
