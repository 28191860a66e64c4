// Runs the npm package oidc-provider, and prints its issuer URL.
// Usage: node provider.mjs PACKAGE_DIRECTORY CLIENT_ID CLIENT_SECRET CALLBACK_URL
import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { join } from "node:path";
import { pathToFileURL } from "node:url";

const [directory, client_id, client_secret, callback] = process.argv.slice(2);
const main = createRequire(join(directory, "package.json")).resolve("oidc-provider");
const { default: Provider } = await import(pathToFileURL(main));

const server = createServer().listen(0, "127.0.0.1");
await once(server, "listening");
const issuer = `http://127.0.0.1:${server.address().port}`;

// The built-in login page accepts any name, which becomes the subject and the address.
const provider = new Provider(issuer, {
  clients: [{ client_id, client_secret, redirect_uris: [callback] }],
  claims: { email: ["email", "email_verified"], profile: ["name"], groups: ["groups"] },
  pkce: { required: () => true },
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({ sub, email: sub, email_verified: true, groups: ["support"] }),
  }),
});
server.on("request", provider.callback());
console.log(`issuer ${issuer}`);
