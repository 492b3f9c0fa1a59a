// Runs the npm package oidc-provider with its default settings, in which only UserInfo has the groups.
//
// Usage: node provider.mjs TOOL_DIR ISSUER REDIRECT_URL, in a directory with people.json

import { readFileSync } from "node:fs";
import { findPackageJSON } from "node:module";
import { dirname, join } from "node:path";

const [toolDir, issuer, redirectUrl] = process.argv.slice(2);
const packageDir = dirname(findPackageJSON("oidc-provider", join(toolDir, "package.json")));
const { default: Provider } = await import(join(packageDir, "lib/index.js"));

function findAccount(_, name) {
  const groups = JSON.parse(readFileSync("people.json"))[name];
  const claims = { sub: name, email: `${name}@example.com`, email_verified: true, groups };
  return { accountId: name, claims: () => claims };
}

const provider = new Provider(issuer, {
  clients: [{ client_id: "swarm", client_secret: "s3cret", redirect_uris: [redirectUrl] }],
  claims: { email: ["email", "email_verified"], profile: ["preferred_username"], groups: ["groups"] },
  findAccount,
});
provider.listen(Number(new URL(issuer).port), "127.0.0.1");
