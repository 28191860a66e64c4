// The form that asks for an admin token.

import { request, storedToken, storeToken } from "./api.js";
import { closeDialogs } from "./dialogs.js";
import { byId, visible } from "./dom.js";

const IS_TENANT_API = location.pathname.endsWith("/pico/v1/api/");

export const isSigningIn = () => !byId("login").hidden;

function toggleLogin(isShown) {
  byId("login").hidden = !isShown;
  for (const id of ["view", "notices", "navigation", "live-label"]) byId(id).hidden = isShown;
  byId("sign-out").hidden = !storedToken();
}

/** Forgets the token and all data, and shows the form. */
export function showLogin(message = "") {
  storeToken(null);
  for (const id of ["view", "notices", "node"]) byId(id).replaceChildren();
  closeDialogs();
  toggleLogin(true);
  showAudience(IS_TENANT_API);
  document.title = "Sign in · Pico";
  byId("login-error").textContent = visible(message);
  byId("token").focus();
  byId("token").select();
}

/** Returns why `token` cannot be used, or null if the node accepts it. */
async function checkToken(token) {
  if (!/^[!-~]+$/.test(token)) return "This is not a token. Paste it without spaces or quotes.";
  try {
    const { ok, body } = await request("/whoami", { token });
    return ok ? null : `The node cannot check this token: ${body.error}.`;
  } catch (error) {
    return error.body ? rejection(error) : "Cannot reach the node. Try again.";
  }
}

export const rejection = (error) => `The node rejected this token: ${error.message}.`;

/** Returns a pasted token, or the invite in a pasted message. The node finds the invite's end. */
function pastedToken(text) {
  const start = text.search(/pico\daea/i);
  return start < 0
    ? text.trim().replace(/^Bearer\s+/i, "")
    : text.slice(start).replace(/[^a-z\d]/gi, "");
}

/** Shows the parts of the page that are for tenants, or those that are for operators. */
export function showAudience(isTenant) {
  for (const part of document.querySelectorAll("[data-for]"))
    part.hidden = (part.dataset.for === "tenant") !== isTenant;
}

export function watchLogin(onSignIn) {
  showAudience(IS_TENANT_API);
  toggleLogin(false);
  byId("login-insecure").hidden = isSecureContext;
  byId("login-form").addEventListener("submit", async (event) => {
    event.preventDefault();
    const token = pastedToken(byId("token").value);
    byId("login-error").textContent = "";
    const problem = await checkToken(token);
    if (problem) return showLogin(problem);
    byId("token").value = "";
    storeToken(token);
    toggleLogin(false);
    onSignIn();
  });
  byId("sign-out").addEventListener("click", () => showLogin());
}
