// Finds out who the user is, and asks for a login whenever the API wants one.

import { get, useLogin } from "./api.js";
import { h, render } from "./dom.js";
import { finishSso, forgetSession, loginOptions, logOut, startSso, toSession, untriedSession } from "./session.js";
import { button, heading } from "./widgets.js";

const BY_BROWSER = { credentials: "same-origin" };
const session = {};
let isAsking = false;

async function identify() {
  Object.assign(session, await get("permissions"));
  render(
    document.getElementById("account"),
    session.user && [h("span", session.user), button("Log out", logOut)],
  );
}

function basic(user, password) {
  const bytes = new TextEncoder().encode(`${user}:${password}`);
  return `Basic ${btoa(String.fromCharCode(...bytes))}`;
}

async function showForm(reason) {
  isAsking = true;
  const options = await loginOptions();
  const { promise, resolve } = Promise.withResolvers();
  const view = document.querySelector("main");
  const problem = h("p.bad", { role: "alert" }, reason);
  const attempt = async (login) => {
    problem.replaceChildren();
    useLogin(login);
    try {
      await identify();
    } catch (error) {
      problem.textContent = error.message;
      return;
    }
    if (options.sessions && login.authorization) useLogin(await toSession(login));
    removeEventListener("storage", adoptSession);
    isAsking = false;
    panel.remove();
    view.hidden = false;
    resolve();
  };
  // All tabs share the cookie, so a login in another tab also applies to this one.
  const adoptSession = () => {
    const stored = untriedSession();
    if (stored) attempt(stored);
  };
  const redirect = () => startSso().catch((error) => (problem.textContent = error.message));
  const sso = options.sso && button("Log in with single sign-on", redirect, { class: "primary" });
  const form = (authorization, ...content) => {
    const onsubmit = (event) => {
      event.preventDefault();
      attempt({ credentials: "omit", authorization: authorization() });
    };
    return h("form.stack", { onsubmit }, content);
  };
  const user = h("input", { autocomplete: "username", autocapitalize: "off", required: true });
  const password = h("input", { type: "password", autocomplete: "current-password", required: true });
  const token = h("input", { type: "password", autocomplete: "off", required: true, pattern: "[ -~]+" });
  const tokenForm = (...more) =>
    form(() => `Bearer ${token.value.trim()}`, h("label", "Token", token), h("button", "Use this token"), ...more);
  const ownerLogin = () => [h("p", `The token is the first line of ${options.token_file}.`), tokenForm()];
  const otherLogins = () => [
    sso && h("div.stack", sso, h("p.muted", "Or use a password:")),
    form(
      () => basic(user.value, password.value),
      h("label", "User name", user),
      h("label", "Password", password),
      h("button", { class: !sso && "primary" }, "Log in"),
    ),
    h(
      "details",
      h("summary", "Other ways to log in"),
      tokenForm(button("Use the browser's certificate or login", () => attempt(BY_BROWSER))),
    ),
  ];
  const logins = options.token_file ? ownerLogin() : otherLogins();
  const panel = h("main.card", { id: "login" }, heading("Log in"), problem, ...logins);
  view.hidden = true;
  view.after(panel);
  (options.token_file ? token : sso || user).focus();
  addEventListener("storage", adoptSession);
  adoptSession();
  return promise;
}

/** Resolves to `{ user, actions }`, which stays up to date. `user` is `null` if the cluster has no logins. */
export async function logIn() {
  let stored;
  try {
    await finishSso();
    stored = untriedSession();
    if (stored) useLogin(stored);
    await identify().catch((error) => {
      if (error.status === 401) forgetSession();
      if (error.status === 401 || stored) throw error;
      // The port may require a client certificate, or a proxy its cookie.
      useLogin(BY_BROWSER);
      return identify();
    });
  } catch (error) {
    await showForm((stored || error.status !== 401) && error.message);
  }
  addEventListener("unauthorized", async ({ detail }) => {
    if (isAsking) return;
    const previous = session.user;
    await showForm(detail);
    dispatchEvent(new Event(session.user === previous ? "refresh" : "userchange"));
  });
  return session;
}
