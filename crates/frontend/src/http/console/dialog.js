// @generated from console/src by console/build.js. Do not edit.
import { readCredential, ApiError } from "./api.js";
import { ClusterContext } from "./card.js";
import { useContext, useLayoutEffect, useRef, useState } from "./hooks.js";
import { Fragment, h } from "./preact.js";
const ADMIN_REQUIRED_MESSAGE = "Enter an admin token or, if the cluster does not require tokens, this node's console-password.";
const TOKEN_REQUIRED_MESSAGE = "Enter an access token or, if the cluster does not require tokens, this node's console-password.";
const REASON_BYTES_MAX = 512;
const lacksCredentials = (status) => !status.has_admin_token && (status.requires_tokens || !status.has_password);
function MissingCredentialsNotice({ requiresTokens }) {
 const grant = h("code", null, "leasehold access grant NAME --role admin");
 return (h("p", { class: "setup" },
  requiresTokens ? (h(Fragment, null,
   "This requires an admin token, and the cluster has none. Create one with ",
   grant,
   ".")) : (h(Fragment, null,
   "This node has no console password. To set one, put it in a file, add ",
   h("code", null, "console-password-file = \"FILE\""),
   " to the node's config file, and restart the node.")),
  " ",
  "Until then, use the command line."));
}
export function Dialog(props) {
 const { title, children, command, label, dismissLabel = "Cancel", isSignIn, acceptsUseRole, reasonRecipient, run, onDone, onClose } = props;
 const status = useContext(ClusterContext)?.console;
 const isImpossible = !!status && lacksCredentials(status) && !acceptsUseRole;
 const dialog = useRef(null);
 const [reason, setReason] = useState("");
 const [secret, setSecret] = useState("");
 const [needsSecret, setNeedsSecret] = useState(isSignIn || !readCredential.value);
 const [error, setError] = useState("");
 const [isBusy, setBusy] = useState(false);
 useLayoutEffect(() => dialog.current.showModal(), []);
 useLayoutEffect(() => {
  if (needsSecret && (reason || !reasonRecipient))
   dialog.current.querySelector("[name=secret]")?.focus();
 }, [needsSecret]);
 const editReason = (input) => {
  const bytes = new TextEncoder().encode(input.value.trim()).length;
  input.setCustomValidity(bytes > REASON_BYTES_MAX ? `The reason has ${bytes} bytes, but the limit is ${REASON_BYTES_MAX}.` : "");
  setReason(input.value);
 };
 const submit = async (event) => {
  event.preventDefault();
  if (isBusy)
   return;
  setBusy(true);
  setError("");
  const credential = secret.trim() || readCredential.value;
  try {
   const result = await run(credential, reason.trim());
   dialog.current?.close();
   onDone(result);
  }
  catch (error) {
   const isApiError = error instanceof ApiError;
   if (isApiError && [401, 403].includes(error.status))
    setNeedsSecret(true);
   if (!isApiError)
    setError("No response: the request may have taken effect. Check that before you retry.");
   else if (error.reason === "TOKEN_NEEDED")
    setError(acceptsUseRole ? TOKEN_REQUIRED_MESSAGE : ADMIN_REQUIRED_MESSAGE);
   else
    setError(error.message);
  }
  setBusy(false);
 };
 const tokenLabel = acceptsUseRole ? "Access token" : "Admin token";
 const isUnencrypted = location.protocol === "http:" && !/^(localhost|127\..*|\[::1\])$/.test(location.hostname);
 return (h("dialog", { ref: dialog, closedby: isBusy ? "none" : undefined, onCancel: (e) => isBusy && e.preventDefault(), onClose: onClose, "aria-labelledby": "asked" },
  h("form", { onSubmit: submit },
   h("h2", { id: "asked" }, title),
   children,
   isImpossible && h(MissingCredentialsNotice, { requiresTokens: status.requires_tokens }),
   acceptsUseRole && status && lacksCredentials(status) && !status.requires_tokens && (h("p", { class: "setup" }, "This node has no console password. Enter an access token, or use the command line.")),
   !isImpossible && reasonRecipient && (h("label", null,
    h("span", null,
     "Reason (logged, and shown to ",
     reasonRecipient,
     ")"),
    h("input", { name: "reason", required: true, autofocus: true, pattern: ".*\\S.*", autocomplete: "off", value: reason, onInput: (e) => editReason(e.currentTarget) }))),
   !isImpossible && needsSecret && (h("label", null,
    h("span", null, isSignIn ? tokenLabel : `${tokenLabel} or console password (used for this action only)`),
    h("input", { name: "secret", type: "password", required: true, autocomplete: "off", value: secret, onInput: (e) => setSecret(e.currentTarget.value) }))),
   !isImpossible && needsSecret && isUnencrypted && (h("p", { class: "warn" }, "This connection is not encrypted: anyone on the network path can read what you enter.")),
   command?.(reason.trim()),
   h("p", { class: "bad", role: "alert" }, error),
   h("footer", null,
    h("button", { type: "button", disabled: isBusy, onClick: () => dialog.current.close() }, dismissLabel),
    !isImpossible && (h("button", { class: "act", "aria-disabled": isBusy }, label))))));
}
