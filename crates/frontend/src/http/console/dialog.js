// @generated from console/src by console/build.js. Do not edit.
import { adminCredential, readCredential, ApiError } from "./api.js";
import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
const ADMIN_REQUIRED_MESSAGE = "Enter an admin token or, if the cluster does not require tokens, this node's console-password.";
export function Dialog({ title, children, command, label, reasonRecipient, run, onClose }) {
 const dialog = useRef(null);
 const [reason, setReason] = useState("");
 const [secret, setSecret] = useState("");
 const [needsSecret, setNeedsSecret] = useState(!adminCredential.value && !readCredential.value);
 const [error, setError] = useState("");
 const [isBusy, setBusy] = useState(false);
 useLayoutEffect(() => dialog.current.showModal(), []);
 useLayoutEffect(() => {
  if (needsSecret && (reason || !reasonRecipient))
   dialog.current.querySelector("[name=secret]").focus();
 }, [needsSecret]);
 const submit = async (event) => {
  event.preventDefault();
  if (isBusy)
   return;
  setBusy(true);
  setError("");
  const credential = secret.trim() || adminCredential.value || readCredential.value;
  try {
   await run(credential, reason.trim());
   if (secret)
    adminCredential.save(credential);
   if (secret && readCredential.value)
    readCredential.save(credential);
   dialog.current?.close();
  }
  catch (error) {
   const isApiError = error instanceof ApiError;
   if (isApiError && [401, 403].includes(error.status))
    setNeedsSecret(true);
   if (!isApiError)
    setError("No response: the request may have taken effect. Retrying is safe.");
   else
    setError(error.reason === "TOKEN_NEEDED" ? ADMIN_REQUIRED_MESSAGE : error.message);
  }
  setBusy(false);
 };
 const isUnencrypted = location.protocol === "http:" && !/^(localhost|127\..*|\[::1\])$/.test(location.hostname);
 return (h("dialog", { ref: dialog, onClose: onClose, "aria-labelledby": "asked" },
  h("form", { onSubmit: submit },
   h("h2", { id: "asked" }, title),
   children,
   reasonRecipient && (h("label", null,
    h("span", null,
     "Reason (logged, and shown to ",
     reasonRecipient,
     ")"),
    h("input", { name: "reason", required: true, autofocus: true, pattern: ".*\\S.*", maxLength: 500, autocomplete: "off", value: reason, onInput: (e) => setReason(e.currentTarget.value) }))),
   needsSecret && (h("label", null,
    h("span", null, "Admin token or console password (kept until you close this tab)"),
    h("input", { name: "secret", type: "password", required: true, autocomplete: "off", value: secret, onInput: (e) => setSecret(e.currentTarget.value) }))),
   needsSecret && isUnencrypted && (h("p", { class: "warn" }, "This connection is not encrypted: anyone on the network path can read what you enter.")),
   command(reason.trim()),
   h("p", { class: "bad", role: "alert" }, error),
   h("footer", null,
    h("button", { type: "button", onClick: () => dialog.current.close() }, "Cancel"),
    h("button", { class: "act", disabled: isBusy }, label)))));
}
