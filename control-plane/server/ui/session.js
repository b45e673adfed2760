// Sessions and single sign-on (SSO). A session is an HttpOnly cookie plus a proof in local storage, and a request needs
// both. Passwords and tokens are never stored.

import { send } from "./api.js";

/** @typedef {{ credentials: RequestCredentials, authorization?: string, proof?: string }} Login */

// The path tells apart clusters that share an origin behind a proxy.
const PROOF_KEY = `towpath.session ${location.pathname}`;
const ATTEMPT_KEY = `towpath.sso ${location.pathname}`;
const REDIRECT_URL = location.origin + location.pathname;
/** @type {Login} */
const WITH_COOKIES = { credentials: "same-origin" };

/** @type {string | null} */
let knownProof = null;

/**
 * @param {string} url
 * @param {object} [body]
 * @param {Login} login
 */
const post = async (url, body, login = WITH_COOKIES) => JSON.parse(await send("POST", url, body, login));

/**
 * Asks what the access file enables. If that fails, the login form offers neither.
 * @returns {Promise<{ sessions?: boolean, sso?: boolean, token_file?: string }>}
 */
export function loginOptions() {
  return send("GET", "session/options", undefined, WITH_COOKIES)
    .then(JSON.parse)
    .catch(() => ({}));
}

/**
 * Returns the stored session, unless this tab has already tried it.
 * @returns {Login | null}
 */
export function untriedSession() {
  try {
    const proof = localStorage.getItem(PROOF_KEY);
    if (!proof || proof === knownProof) return null;
    knownProof = proof;
    return { ...WITH_COOKIES, proof };
  } catch {
    // The browser blocks site data.
    return null;
  }
}

/** Forgets the session that this tab has used, but not a newer one from another tab. */
export function forgetSession() {
  if (knownProof && localStorage.getItem(PROOF_KEY) === knownProof) localStorage.removeItem(PROOF_KEY);
}

/**
 * Exchanges a password or token for a session. Returns `login` itself if the server or the browser does not allow that.
 * @param {Login} login
 * @returns {Promise<Login>}
 */
export async function toSession(login) {
  try {
    const { proof } = await post("session", undefined, { ...login, ...WITH_COOKIES });
    const session = { ...WITH_COOKIES, proof };
    // A browser silently drops the cookie if the address is not HTTPS.
    await send("GET", "permissions", undefined, session);
    localStorage.setItem(PROOF_KEY, proof);
    knownProof = proof;
    return session;
  } catch {
    return login;
  }
}

export async function logOut() {
  if (untriedSession() || knownProof) {
    forgetSession();
    // The cookie is useless without the proof, so logging out also works while the control plane is down.
    await send("DELETE", "session", undefined, WITH_COOKIES).catch(() => {});
  }
  location.reload();
}

/** Navigates to the identity provider. */
export async function startSso() {
  const { url, state, attempt } = await post("session/sso", { redirect_url: REDIRECT_URL });
  // A redirect URI cannot have a fragment, so the tab remembers the view.
  sessionStorage.setItem(ATTEMPT_KEY, JSON.stringify({ state, attempt, view: location.hash }));
  location.assign(url);
}

/** If the identity provider has sent the browser back, stores the new session and restores the view. */
export async function finishSso() {
  const response = new URLSearchParams(location.search);
  if (!response.has("state")) return;
  const { state, attempt, view = "" } = JSON.parse(sessionStorage.getItem(ATTEMPT_KEY) ?? "{}");
  sessionStorage.removeItem(ATTEMPT_KEY);
  history.replaceState(null, "", REDIRECT_URL + view);
  if (response.get("state") !== state) {
    // The Back button can repeat a response after a successful login.
    if (localStorage.getItem(PROOF_KEY)) return;
    throw new Error("This login was not started in this tab. Log in again.");
  }
  const error = response.get("error");
  if (error) {
    const description = response.get("error_description");
    throw new Error(`The identity provider rejected the login: ${description ? `${description} (${error})` : error}`);
  }
  const callback = { redirect_url: REDIRECT_URL, attempt, state, code: response.get("code") };
  localStorage.setItem(PROOF_KEY, (await post("session/sso/callback", callback)).proof);
}
