// @generated from console/src by console/build.js. Do not edit.
import { call, readCredential, signInReason } from "./api.js";
import { Dialog } from "./dialog.js";
import { useState } from "./hooks.js";
import { h } from "./preact.js";
import { Text } from "./text.js";
export function SignInForm({ reason }) {
 const [token, setToken] = useState("");
 const open = (event) => {
  event.preventDefault();
  readCredential.save(token.trim());
  signInReason.value = "";
 };
 return (h("form", { class: "gate", onSubmit: open },
  h("h2", null, "Access token required"),
  h("p", { class: "dim" }, reason),
  h("label", null,
   h("span", null, "Access token (kept until you close this tab)"),
   h("input", { type: "password", required: true, autofocus: true, autocomplete: "off", value: token, onInput: (e) => setToken(e.currentTarget.value) })),
  h("button", null, "Sign in")));
}
export function Account({ cluster }) {
 if (!readCredential.use())
  return null;
 const principal = cluster?.console.principal;
 const signOut = () => {
  readCredential.save("");
  history.replaceState(null, "", location.pathname);
  location.reload();
 };
 return (h("p", { class: "account" },
  principal && (h("span", { class: "dim" },
   "Signed in as ",
   h(Text, { of: principal }))),
  h("button", { type: "button", class: "sign-out", onClick: signOut }, "Sign out")));
}
export function AdminSignInDialog({ onClose }) {
 const verify = (token) => call("cluster", {}, token).then(() => token);
 const signIn = (token) => readCredential.save(token);
 return (h(Dialog, { title: "Sign in as an admin?", label: "Sign in", isSignIn: true, run: verify, onDone: signIn, onClose: onClose },
  h("p", null, "Closing another client's session requires an admin token. This tab then uses it until you sign out.")));
}
