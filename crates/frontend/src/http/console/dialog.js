import { admin, reader, Refusal } from "./api.js";
import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { h } from "./preact.js";
export function Dialog({ title, children, command, label, toldTo, run, onEnd }) {
 const dialog = useRef(null);
 const [reason, setReason] = useState("");
 const [secret, setSecret] = useState("");
 const [isAsked, setAsked] = useState(!admin.value && !reader.value);
 const [error, setError] = useState("");
 const [isBusy, setBusy] = useState(false);
 useLayoutEffect(() => dialog.current.showModal(), []);
 useLayoutEffect(() => {
  if (isAsked && (reason || !toldTo))
   dialog.current.querySelector("[name=secret]").focus();
 }, [isAsked]);
 const submit = async (event) => {
  event.preventDefault();
  if (isBusy)
   return;
  setBusy(true);
  setError("");
  const credential = secret.trim() || admin.value || reader.value;
  try {
   await run(credential, reason.trim());
   if (secret)
    admin.keep(credential);
   if (secret && reader.value)
    reader.keep(credential);
   dialog.current?.close();
  }
  catch (error) {
   const isRefused = error instanceof Refusal;
   if (isRefused && [401, 403].includes(error.status))
    setAsked(true);
   setError(isRefused ? error.message : "No response: the request may have taken effect. Retrying is safe.");
  }
  setBusy(false);
 };
 const isInClear = location.protocol === "http:" && !/^(localhost|127\..*|\[::1\])$/.test(location.hostname);
 return (h("dialog", { ref: dialog, onClose: onEnd, "aria-labelledby": "asked" },
  h("form", { onSubmit: submit },
   h("h2", { id: "asked" }, title),
   children,
   toldTo && (h("label", null,
    h("span", null,
     "Reason (logged, and shown to ",
     toldTo,
     ")"),
    h("input", { name: "reason", required: true, autofocus: true, pattern: ".*\\S.*", maxLength: 500, autocomplete: "off", value: reason, onInput: (e) => setReason(e.currentTarget.value) }))),
   isAsked && (h("label", null,
    h("span", null, "Admin token or console password (kept until you close this tab)"),
    h("input", { name: "secret", type: "password", required: true, autocomplete: "off", value: secret, onInput: (e) => setSecret(e.currentTarget.value) }))),
   isAsked && isInClear && h("p", { class: "warn" }, "This connection is not encrypted: anyone on the network path can read what you enter."),
   command(reason.trim()),
   h("p", { class: "bad", role: "alert" }, error),
   h("footer", null,
    h("button", { type: "button", onClick: () => dialog.current.close() }, "Cancel"),
    h("button", { class: "act", disabled: isBusy }, label)))));
}
