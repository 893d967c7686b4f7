import { adminCredential, readCredential, ApiError } from "./api.js";
import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { h, type ComponentChildren } from "./preact.js";

const ADMIN_REQUIRED_MESSAGE = "Enter an admin token or, if the cluster does not require tokens, this node's console-password.";

interface DialogProps {
  title: ComponentChildren;
  /** A description of the consequences. */
  children: ComponentChildren;
  /** Renders the equivalent CLI command. */
  command: (reason: string) => ComponentChildren;
  /** The label of the confirm button. */
  label: string;
  /** The owner who will see the reason. If omitted, the dialog has no reason field. */
  reasonRecipient?: ComponentChildren;
  run: (credential: string, reason: string) => Promise<void>;
  onClose: () => void;
}

/** A confirmation dialog for a destructive action. Prompts for an admin credential if needed. */
export function Dialog({ title, children, command, label, reasonRecipient, run, onClose }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [reason, setReason] = useState("");
  const [secret, setSecret] = useState("");
  const [needsSecret, setNeedsSecret] = useState(!adminCredential.value && !readCredential.value);
  const [error, setError] = useState("");
  const [isBusy, setBusy] = useState(false);
  useLayoutEffect(() => dialog.current!.showModal(), []);
  useLayoutEffect(() => {
    // Focus the credential field when it appears, unless the reason is still missing.
    if (needsSecret && (reason || !reasonRecipient)) dialog.current!.querySelector<HTMLElement>("[name=secret]")!.focus();
  }, [needsSecret]);
  const submit = async (event: Event) => {
    event.preventDefault();
    if (isBusy) return;
    setBusy(true);
    setError("");
    const credential = secret.trim() || adminCredential.value || readCredential.value;
    try {
      await run(credential, reason.trim());
      if (secret) adminCredential.save(credential);
      // Use the admin credential for reads too, because it may have wider access.
      if (secret && readCredential.value) readCredential.save(credential);
      dialog.current?.close();
    } catch (error) {
      const isApiError = error instanceof ApiError;
      if (isApiError && [401, 403].includes(error.status)) setNeedsSecret(true);
      if (!isApiError) setError("No response: the request may have taken effect. Retrying is safe.");
      else setError(error.reason === "TOKEN_NEEDED" ? ADMIN_REQUIRED_MESSAGE : error.message);
    }
    setBusy(false);
  };
  const isUnencrypted = location.protocol === "http:" && !/^(localhost|127\..*|\[::1\])$/.test(location.hostname);
  return (
    <dialog ref={dialog} onClose={onClose} aria-labelledby="asked">
      <form onSubmit={submit}>
        <h2 id="asked">{title}</h2>
        {children}
        {reasonRecipient && (
          <label>
            <span>Reason (logged, and shown to {reasonRecipient})</span>
            <input
              name="reason"
              required
              autofocus
              pattern=".*\S.*"
              maxLength={500}
              autocomplete="off"
              value={reason}
              onInput={(e) => setReason(e.currentTarget.value)}
            />
          </label>
        )}
        {needsSecret && (
          <label>
            <span>Admin token or console password (kept until you close this tab)</span>
            <input
              name="secret"
              type="password"
              required
              autocomplete="off"
              value={secret}
              onInput={(e) => setSecret(e.currentTarget.value)}
            />
          </label>
        )}
        {needsSecret && isUnencrypted && (
          <p class="warn">This connection is not encrypted: anyone on the network path can read what you enter.</p>
        )}
        {command(reason.trim())}
        <p class="bad" role="alert">
          {error}
        </p>
        <footer>
          <button type="button" onClick={() => dialog.current!.close()}>
            Cancel
          </button>
          <button class="act" disabled={isBusy}>
            {label}
          </button>
        </footer>
      </form>
    </dialog>
  );
}
